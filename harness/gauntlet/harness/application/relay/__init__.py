"""Records an application's requests: forwards its bytes unchanged, and decodes a copy into the history.

`server` moves the bytes, `http1` and `http2` split them into exchanges, `decode_http_exchanges` finds the
gRPC or JSON messages in those, and `record_calls` writes the lines.
"""
