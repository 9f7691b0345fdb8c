"""Takes a run through its clusters and epochs, and checks it as it goes."""
