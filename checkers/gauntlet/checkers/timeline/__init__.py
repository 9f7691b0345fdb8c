"""What the store held at each revision, and what was true of it at each moment."""
