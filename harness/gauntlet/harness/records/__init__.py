"""The files that a run saves on disk, and the code that reads them back."""
