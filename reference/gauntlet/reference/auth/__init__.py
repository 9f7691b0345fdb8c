"""Authentication and authorization in the node: users, roles, permissions and tokens. PURE."""
