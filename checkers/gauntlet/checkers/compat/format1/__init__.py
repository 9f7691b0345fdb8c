"""The reader for history files of the old format 1, and the checks that apply only to such histories."""
