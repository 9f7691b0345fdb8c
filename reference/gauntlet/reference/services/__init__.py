"""The node's RPC handlers, which validate a request, propose it or read the store, and build the response.

They use no gRPC types and no sockets.
"""
