"""Client transports (gRPC, the JSON gateway and plain HTTP), with their TLS settings and credentials."""
