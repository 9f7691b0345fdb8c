"""The check `cluster`, which judges what members report: terms, hashes, membership, alarms and backups."""
