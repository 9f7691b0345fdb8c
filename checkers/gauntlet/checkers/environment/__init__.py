"""The conditions under which a history was recorded: the members' settings, the faults and the leaders."""
