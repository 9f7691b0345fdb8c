"""Makes a Python on Linux look like one on the platform that IMITATED_PLATFORM names: darwin or win32.

Python imports this file at its start if the folder is in PYTHONPATH, so it reaches every process of a run.
Libraries are built for Linux, so only Gauntlet's own modules see the other platform's name and miss its
modules. psutil may still read /proc, in place of its backend for macOS. The kernel behaves as Linux does.
"""

import builtins
import errno
import fcntl
import os
import re
import resource
import select
import selectors
import signal
import socket
import subprocess
import sys
import time

PLATFORM = os.environ["IMITATED_PLATFORM"]
ONLY_LINUX = re.compile(
    "fdatasync|posix_fa|POSIX_FADV|sched_.etaffinity|pidfd|memfd|eventfd|pipe2|splice|copy_file_range|"
    "getrandom|O_(DIRECT$|PATH|TMPFILE|NOATIME)|epoll|EPOLL|POLLRDHUP|F_OFD|F_.ETPIPE|prlimit|SIGRT|SIGPWR|"
    "sigtimedwait|sigwaitinfo|waitid|TCP_(KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK|INFO)|SO_PEERCRED|MSG_MORE|"
    "AF_NETLINK|SOCK_(NONBLOCK|CLOEXEC)|CLOCK_BOOTTIME|ST_SYNCHRONOUS|.*xattr"
)
ONLY_GLIBC = ("prctl", "syscall", "mallopt", "malloc_trim")
ONLY_POSIX = re.compile(
    "SIG(?!INT|TERM|ABRT|FPE|ILL|SEGV|_DFL|_IGN)|.etitimer|ITIMER|pthread_|sigwait|fork|register_at_fork|"
    "killpg|.et(e?[ug]id|sid|pgid|priority)|getloadavg|uname|sysconf|statvfs|pread|pwrite|WNOHANG|PRIO_|"
    "O_(CLOEXEC|DIRECTORY|NONBLOCK|NOFOLLOW|D?SYNC)|AF_UNIX|SO_REUSEPORT|clock_gettime|CLOCK_|poll|PIPE_BUF"
)
POSIX_MODULES = ("fcntl", "resource", "pwd", "grp", "termios", "tty", "pty", "syslog", "readline", "uvloop")
real_import, real_popen = builtins.__import__, subprocess.Popen.__init__


class ModuleView:
    """A module of the standard library, as Gauntlet sees it."""

    def __init__(self, module):
        vars(self)["_module"] = module

    def __getattr__(self, name):
        if name == "platform":
            return PLATFORM
        if PLATFORM == "win32" and ONLY_POSIX.match(name):
            raise AttributeError(f"{self._module.__name__}.{name} does not exist on Windows")
        return getattr(self._module, name)

    def __setattr__(self, name, value):
        setattr(self._module, name, value)


def imitating_import(name, globals=None, locals=None, fromlist=(), level=0):
    module = real_import(name, globals, locals, fromlist, level)
    if not (globals or {}).get("__name__", "").startswith(("gauntlet.", "porcupine", "__main__")):
        return module
    if PLATFORM == "win32" and name in POSIX_MODULES:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    if name == "sys" or (PLATFORM == "win32" and name in ("os", "select", "signal", "socket", "time")):
        return ModuleView(module)
    return module


def popen_without_isolation(self, args, *more, **options):
    """The launcher and the supervisor are isolated, and would not import this file."""
    if isinstance(args, list | tuple) and list(args[:4]) == [sys.executable, "-P", "-I", "-S"]:
        args = [*args[:2], *args[4:]]
    real_popen(self, args, *more, **options)


def refuse_linux(event, arguments):
    if event == "ctypes.dlsym" and arguments[1] in ONLY_GLIBC:
        raise AttributeError(f"symbol not found: {arguments[1]}")
    if event in ("open", "os.listdir", "os.scandir") and isinstance(arguments[0], str | bytes | os.PathLike):
        path = os.fsdecode(arguments[0])
        if path.startswith(("/proc", "/sys/")) and "psutil" not in sys._getframe(1).f_globals["__name__"]:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


for library in (fcntl, os, resource, select, signal, socket, time):
    for attribute in filter(ONLY_LINUX.match, dir(library)):
        delattr(library, attribute)
os.process_cpu_count = os.cpu_count  # as where there is no sched_getaffinity
selectors.DefaultSelector = selectors.PollSelector
if "IMITATED_FILE_LIMIT" in os.environ:  # only in the first process, because children inherit a raised limit
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (int(os.environ.pop("IMITATED_FILE_LIMIT")), hard))
builtins.__import__ = imitating_import
subprocess.Popen.__init__ = popen_without_isolation
sys.addaudithook(refuse_linux)
