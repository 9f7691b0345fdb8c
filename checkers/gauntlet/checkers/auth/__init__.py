"""The check `auth`, which judges authentication and permissions."""
