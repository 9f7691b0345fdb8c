"""What a user asks for: the options, the places where they are given, and the cluster that they describe."""
