"""Records an application's requests: forwards its bytes unchanged, and decodes a copy into the history.

`server` moves the bytes, `http1` and `http2` split them into exchanges, `exchanges` finds the gRPC or JSON
messages in those, and `calls` writes the lines.
"""
