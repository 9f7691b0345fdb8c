//go:build faketime

package hooks

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// The simulator can say that a send buffer is full only in the next step. Until then a socket takes as many
// bytes as Linux's largest buffer does by default. Without a limit, one step could encode gigabytes.
const sendBuffer = 4 << 20

var (
	sockets   = map[uint32]*socket{}
	listeners = map[uint32]*listener{}
	writtenTo []*socket // in this step
)

// A condition wakes all who wait for it. Waiters check again what they waited for.
type condition struct{ channel chan struct{} }

func (c *condition) wait() {
	if c.channel == nil {
		c.channel = make(chan struct{})
	}
	<-c.channel
}

func (c *condition) wake() {
	if c.channel != nil {
		close(c.channel)
		c.channel = nil
	}
}

// A direction is the reading or the writing half of a socket.
type direction struct {
	condition
	deadline time.Time
}

func (d *direction) setDeadline(deadline time.Time) error {
	d.deadline = deadline
	d.wake()
	return nil
}

func (d *direction) until(ready func() bool) error {
	for d.deadline.IsZero() || time.Now().Before(d.deadline) {
		if ready() {
			return nil
		}
		if d.deadline.IsZero() {
			d.wait()
		} else {
			timer := time.AfterFunc(time.Until(d.deadline), d.wake)
			d.wait()
			timer.Stop()
		}
	}
	return os.ErrDeadlineExceeded
}

type socket struct {
	id               uint32
	local            net.Addr // of a dialer, once it is connected
	received         bytes.Buffer
	written          int // bytes, in this step
	eof, full        bool
	err              error
	reading, writing direction
}

func (s *socket) Read(buffer []byte) (int, error) {
	err := s.reading.until(func() bool { return s.received.Len() > 0 || len(buffer) == 0 || s.eof || s.err != nil })
	switch {
	case err != nil:
		return 0, err
	case s.received.Len() > 0 || len(buffer) == 0:
		return s.received.Read(buffer)
	case s.eof:
		return 0, io.EOF
	}
	return 0, s.err
}

func (s *socket) Write(data []byte) (int, error) {
	if err := s.writing.until(func() bool { return s.hasRoom() || s.err != nil }); err != nil {
		return 0, err
	}
	if s.err != nil {
		return 0, s.err
	}
	if s.written == 0 {
		writtenTo = append(writtenTo, s)
	}
	s.written += len(data)
	emit('W', s.id, 0, data)
	return len(data), nil
}

func (s *socket) hasRoom() bool { return !s.full && s.written < sendBuffer }

// resetSendBuffers is called when a step begins: the simulator has taken what was written in the last one.
func resetSendBuffers() {
	for _, s := range writtenTo {
		if s.written >= sendBuffer {
			s.writing.wake()
		}
		s.written = 0
	}
	writtenTo = writtenTo[:0]
}

func (s *socket) Close() error {
	if s.err == net.ErrClosed {
		return s.err
	}
	delete(sockets, s.id)
	emit('C', s.id, 0, "")
	s.received, s.eof = bytes.Buffer{}, false
	s.fail(net.ErrClosed)
	return nil
}

func (s *socket) fail(err error) {
	s.err = err
	s.reading.wake()
	s.writing.wake()
}

func (s *socket) SetReadDeadline(t time.Time) error  { return s.reading.setDeadline(t) }
func (s *socket) SetWriteDeadline(t time.Time) error { return s.writing.setDeadline(t) }
func (s *socket) SetDeadline(t time.Time) error {
	s.SetReadDeadline(t)
	return s.SetWriteDeadline(t)
}

// SetsockoptInt gets the options of keep-alive probes.
func (s *socket) SetsockoptInt(level, option, value int) error {
	name := "on"
	if level == syscall.IPPROTO_TCP {
		name = keepAliveOptions[option]
	}
	emit('K', s.id, int64(value), name)
	return nil
}

var keepAliveOptions = map[int]string{
	syscall.TCP_KEEPIDLE: "idle", syscall.TCP_KEEPINTVL: "interval", syscall.TCP_KEEPCNT: "count",
}

// connection turns probes on as package net does: unless the idle time is negative.
func connection(s *socket, local, remote net.Addr, idle time.Duration, probes net.KeepAliveConfig) *net.TCPConn {
	fresh := net.GauntletTCP(s, local, remote)
	if !probes.Enable {
		probes = net.KeepAliveConfig{Enable: idle >= 0, Idle: idle}
	}
	fresh.SetKeepAliveConfig(probes)
	return fresh
}

type listener struct {
	condition
	id      uint32
	address net.Addr
	config  net.ListenConfig
	backlog []net.Conn
}

func (l *listener) Addr() net.Addr { return l.address }

func (l *listener) Accept() (net.Conn, error) {
	for ; listeners[l.id] != nil; l.wait() {
		if len(l.backlog) > 0 {
			first := l.backlog[0]
			l.backlog = l.backlog[1:]
			return first, nil
		}
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.address, Err: net.ErrClosed}
}

func (l *listener) Close() error {
	delete(listeners, l.id)
	emit('C', l.id, 0, "")
	for _, waiting := range l.backlog {
		waiting.Close()
	}
	l.wake()
	return nil
}

func parse(address string) net.Addr {
	parsed, _ := netip.ParseAddrPort(address)
	return net.TCPAddrFromAddrPort(parsed)
}

func listen(config *net.ListenConfig, _ context.Context, _, address string) (net.Listener, error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, &net.AddrError{Err: "the simulator has only IP addresses", Addr: address}
	}
	fresh := &listener{id: newID(), address: parse(address), config: *config}
	listeners[fresh.id] = fresh
	emit('L', fresh.id, 0, address)
	return fresh, nil
}

func dial(dialer *net.Dialer, ctx context.Context, _, address string) (net.Conn, error) {
	s := &socket{id: newID()}
	sockets[s.id] = s
	emit('D', s.id, 0, address)
	if dialer.Timeout > 0 {
		s.SetWriteDeadline(time.Now().Add(dialer.Timeout))
	}
	defer context.AfterFunc(ctx, s.writing.wake)()
	// ctx.Err may take a lock, and so yield: it must not come between a check and the wait.
	err := s.writing.until(func() bool { return ctx.Err() != nil || s.local != nil || s.err != nil })
	if err == nil && s.local != nil {
		s.SetWriteDeadline(time.Time{})
		// gRPC would set socket options on a bare *TCPConn.
		return struct{ net.Conn }{connection(s, s.local, parse(address), dialer.KeepAlive, dialer.KeepAliveConfig)}, nil
	}
	if s.err != nil {
		err = os.NewSyscallError("connect", syscall.ECONNREFUSED)
	} else if err == nil {
		err = ctx.Err()
	}
	s.Close()
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: parse(address), Err: err}
}

func accepted(l *listener, id uint32, remote string) {
	if l == nil {
		emit('C', id, 0, "")
		return
	}
	sockets[id] = &socket{id: id}
	fresh := connection(sockets[id], l.address, parse(remote), l.config.KeepAlive, l.config.KeepAliveConfig)
	l.backlog = append(l.backlog, fresh)
	l.wake()
}

func arrived(kind byte, id uint32, number int64, data []byte) {
	s := sockets[id]
	switch {
	case kind == 'A':
		accepted(listeners[uint32(number)], id, string(data))
	case s == nil: // closed meanwhile
	case kind == 'W':
		s.received.Write(data)
		s.reading.wake()
	case kind == 'E':
		s.eof = true
		s.reading.wake()
	case kind == 'D':
		s.local = parse(string(data))
		s.writing.wake()
	case kind == 'F':
		s.full = number != 0
		s.writing.wake()
	case kind == 'C':
		s.fail(cmp.Or(syscall.Errno(number), syscall.ECONNRESET))
	}
}

func hookNetwork() {
	net.HookListen, net.HookDialContext = listen, dial
}
