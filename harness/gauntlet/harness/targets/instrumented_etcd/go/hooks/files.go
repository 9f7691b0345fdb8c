//go:build faketime

package hooks

// The working directory is the member's data directory, and plays the part of the page cache: etcd reads
// and maps real files. Every change is also sent to the simulator, whose disk decides what survives.

import (
	"bytes"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
)

const pageBytes = 4096

var (
	opened    = map[int]string{}
	syncing   = map[uint32]chan syscall.Errno{}
	unlisted  = map[int][][]byte{} // entries of open directories that were not read yet
	listing   [4 << 20]byte
	failing   syscall.Errno
	logHeld   bool
	logReader condition
)

func setDisk(errno syscall.Errno, held bool) {
	failing, logHeld = errno, held
	if !held {
		logReader.wake()
	}
}

// resolve returns the path below the data directory, or "" for any other.
func resolve(directory int, name string) string {
	base, known := opened[directory]
	joined := path.Join(base, name)
	if path.IsAbs(name) || strings.HasPrefix(joined, "..") || (directory >= 0 && !known) {
		return ""
	}
	return joined
}

// forbidden reports whether a change would escape both the simulated disk and the coverage counters.
func forbidden(directory int, name string) bool {
	return resolve(directory, name) == "" && (counters == "" || !strings.HasPrefix(name, counters))
}

// refused reports the refusal at once, because etcd may panic over it.
func refused(fd int) bool {
	if failing == 0 || opened[fd] == "" {
		return false
	}
	emit('f', 0, 0, "")
	flush()
	return true
}

func open(directory int, name string, flags int, mode uint32) (int, error) {
	if flags&(syscall.O_ACCMODE|syscall.O_CREAT) != 0 && forbidden(directory, name) {
		return -1, syscall.EROFS
	}
	inside := resolve(directory, name)
	if inside != "" {
		if errno := atFile("open"); errno != 0 {
			return -1, errno
		}
	}
	fd, err := syscall.RealOpenat(directory, name, flags, mode)
	if err == nil && inside != "" {
		opened[fd] = inside
		emit('o', uint32(fd), int64(flags), inside)
	}
	return fd, err
}

func closeFile(fd int) error {
	delete(unlisted, fd)
	if opened[fd] != "" {
		delete(opened, fd)
		emit('c', uint32(fd), 0, "")
	}
	return syscall.RealClose(fd)
}

func write(fd int, data []byte) (int, error) {
	if fd == 1 || fd == 2 {
		for ; logHeld; logReader.wait() {
			emit('h', 0, 0, "")
		}
		emit('g', 0, 0, data)
		if bytes.Contains(data[:min(len(data), 50)], []byte("panic")) {
			flush()
		}
		return len(data), nil
	}
	if opened[fd] == "" {
		return syscall.RealWrite(fd, data)
	}
	errno := atFile("write")
	if refused(fd) {
		return -1, failing
	}
	if errno != 0 {
		offset, _ := syscall.Seek(fd, 0, io.SeekCurrent)
		data = somePages(data, offset)
	}
	n, err := syscall.RealWrite(fd, data)
	if !reliable(err) {
		return n, err
	}
	end, _ := syscall.Seek(fd, 0, io.SeekCurrent)
	return written(fd, data[:n], end-int64(n), errno)
}

func pwrite(fd int, data []byte, offset int64) (int, error) {
	if opened[fd] == "" {
		return syscall.RealPwrite(fd, data, offset)
	}
	errno := atFile("write")
	if refused(fd) {
		return -1, failing
	}
	if errno != 0 {
		data = somePages(data, offset)
	}
	n, err := syscall.RealPwrite(fd, data, offset)
	if !reliable(err) {
		return n, err
	}
	return written(fd, data[:n], offset, errno)
}

// somePages returns what a failing write leaves: nothing, or the data up to the end of one of the file's pages.
func somePages(data []byte, offset int64) []byte {
	end := offset + rand.Int64N(max(int64(len(data)), 1))
	return data[:max(end-end%pageBytes-offset, 0)]
}

// written tells the simulator of a write, and returns its result. Go's library treats a count beside an
// error like a short write that is followed by a failing one.
func written(fd int, data []byte, offset int64, errno syscall.Errno) (int, error) {
	if len(data) > 0 {
		emit('w', uint32(fd), offset, data)
	}
	if errno == 0 {
		return len(data), nil
	}
	flush() // etcd may panic over it
	return len(data), errno
}

// reliable reports whether a write succeeded. A full real disk fails the run, and not the member.
func reliable(err error) bool {
	if err == syscall.ENOSPC || err == syscall.EDQUOT {
		emit('!', 0, 0, err.Error())
		flush()
	}
	return err == nil
}

func truncate(fd int, size int64) error {
	if opened[fd] != "" {
		if errno := atFile("truncate"); errno != 0 {
			return errno
		}
	}
	if refused(fd) {
		return failing
	}
	err := syscall.RealFtruncate(fd, size)
	if err == nil && opened[fd] != "" {
		emit('t', uint32(fd), size, "")
	}
	return err
}

func allocate(fd int, keepSize uint32, offset, length int64) error {
	var status syscall.Stat_t
	if err := syscall.Fstat(fd, &status); err != nil || keepSize != 0 || status.Size >= offset+length {
		return err
	}
	return truncate(fd, offset+length)
}

func syncFile(fd int, kind byte) error {
	if opened[fd] == "" {
		return nil
	}
	if errno := atFile("sync"); errno != 0 {
		emit('e', uint32(fd), 0, "")
		flush()
		return errno
	}
	id, done := newID(), make(chan syscall.Errno, 1)
	syncing[id] = done
	emit(kind, uint32(fd), int64(id), "")
	if errno := <-done; errno != 0 {
		return errno
	}
	return nil
}

func synced(id uint32, errno syscall.Errno) {
	syncing[id] <- errno
	delete(syncing, id)
}

var nameChanges = map[byte]string{'m': "mkdir", 'u': "remove", 'r': "rename"}

// changeName makes a change to a directory. What follows the name in the frame is the target of a rename.
func changeName(kind byte, directory int, name, rest string, change func() error) error {
	if forbidden(directory, name) {
		return syscall.EROFS
	}
	if errno := atFile(nameChanges[kind]); errno != 0 {
		return errno
	}
	err := change()
	if inside := resolve(directory, name); err == nil && inside != "" {
		emit(kind, 0, 0, inside+rest)
	}
	return err
}

// readDirectory sorts the entries, whose order depends on the real file system.
func readDirectory(fd int, buffer []byte) (int, error) {
	const lengthAt, nameAt = 16, 19 // in a linux_dirent64
	entries, begun := unlisted[fd]
	if !begun {
		n, err := syscall.RealReadDirent(fd, listing[:])
		if err != nil {
			return n, err
		}
		for rest := bytes.Clone(listing[:n]); len(rest) > 0; {
			length := order.Uint16(rest[lengthAt:])
			entries, rest = append(entries, rest[:length]), rest[length:]
		}
		slices.SortFunc(entries, func(a, b []byte) int { return bytes.Compare(a[nameAt:], b[nameAt:]) })
	}
	n := 0
	for ; len(entries) > 0 && n+len(entries[0]) <= len(buffer); entries = entries[1:] {
		n += copy(buffer[n:], entries[0])
	}
	unlisted[fd] = entries
	return n, nil
}

func hookFiles() {
	syscall.Umask(0o022)
	syscall.HookOpenat, syscall.HookClose, syscall.HookReadDirent = open, closeFile, readDirectory
	syscall.HookWrite, syscall.HookPwrite = write, pwrite
	syscall.HookFtruncate, syscall.HookFallocate = truncate, allocate
	syscall.HookFsync = func(fd int) error { return syncFile(fd, 's') }
	syscall.HookFdatasync = func(fd int) error { return syncFile(fd, 'd') }
	syscall.HookMkdirat = func(directory int, name string, mode uint32) error {
		return changeName('m', directory, name, "", func() error { return syscall.RealMkdirat(directory, name, mode) })
	}
	syscall.HookUnlinkat = func(directory int, name string, flags int) error {
		return changeName('u', directory, name, "", func() error { return syscall.RealUnlinkat(directory, name, flags) })
	}
	syscall.HookRenameat = func(from int, name string, to int, target string) error {
		if forbidden(to, target) {
			return syscall.EROFS
		}
		rename := func() error { return syscall.RealRenameat(from, name, to, target) }
		return changeName('r', from, name, "\x00"+resolve(to, target), rename)
	}
}
