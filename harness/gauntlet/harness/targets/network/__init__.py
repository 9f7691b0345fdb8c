"""Network features that Toxiproxy lacks: identifying which member dialed, and dropping packets."""
