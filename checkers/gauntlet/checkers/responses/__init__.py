"""The check `responses`: errors, cancellations, and the fields that no model of the store covers."""
