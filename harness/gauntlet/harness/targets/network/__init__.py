"""What Toxiproxy cannot do for the links: telling which member has dialed, and dropping packets."""
