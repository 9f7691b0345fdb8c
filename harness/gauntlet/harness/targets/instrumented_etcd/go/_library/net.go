package net

import (
	"io"
	"time"
)

// GauntletSocket takes the place of a file descriptor.
type GauntletSocket interface {
	io.ReadWriteCloser
	SetDeadline(time.Time) error
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
	SetsockoptInt(level, option, value int) error
}

// GauntletTCP returns a *TCPConn, because etcd's listeners assert that type.
func GauntletTCP(socket GauntletSocket, local, remote Addr) *TCPConn {
	fd := &netFD{gauntlet: socket, net: "tcp", laddr: local, raddr: remote}
	fd.pfd.Sysfd = -1
	return &TCPConn{conn{fd}}
}
