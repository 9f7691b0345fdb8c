"""What carries a request to an endpoint."""
