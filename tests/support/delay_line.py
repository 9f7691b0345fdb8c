"""Delays Ethernet frames, also on kernels without netem: `delay_line.py MS DEVICE DEVICE`.

It makes two TAP devices, and prints a line when they exist. What enters one leaves the other MS later. The
devices end with the process.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TAP = 0x0002
IFF_NO_PI = 0x1000


def open_tap(name):
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return device


def relay(seconds, one, other):
    opposite = {one: other, other: one}
    frames = deque()  # (when it is due, the device that it leaves, the frame)
    while True:
        timeout = max(frames[0][0] - time.monotonic(), 0) if frames else None
        readable, _, _ = select.select([one, other], [], [], timeout)
        for device in readable:
            frames.append((time.monotonic() + seconds, opposite[device], os.read(device, 65536)))
        while frames and frames[0][0] <= time.monotonic():
            _, device, frame = frames.popleft()
            with suppress(OSError):  # a device that is down loses it
                os.write(device, frame)


if __name__ == "__main__":
    devices = [open_tap(name) for name in sys.argv[2:]]
    print("ready", flush=True)
    relay(float(sys.argv[1]) / 1000, *devices)
