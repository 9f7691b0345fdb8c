"""Encoders and decoders for the formats that etcd writes to disk and sends to its peers. They do no I/O."""
