"""Text processing for output and saved files: line wrapping, redaction, crash excerpts and target names."""
