"""What is done to text before it is printed or saved."""
