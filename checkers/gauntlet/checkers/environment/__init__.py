"""What surrounded a history: the members' settings, the faults and the leaders."""
