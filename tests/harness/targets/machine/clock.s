# What targets/machine/clock.py puts in place of the vDSO's functions: as clock.s -o clock.o && objcopy -O binary -j .text ...
# It has the stack and the registers of a function in C, and touches no other memory than it is given.
.intel_syntax noprefix
shift:        .quad 0  # ns that the time of day is moved by
wall_since:   .quad 0  # since when it is slow, in ns of its own
steady_since: .quad 0  # likewise what counts from the boot
slow:         .quad 0  # 1024ths of a second that are missing in each

clock_gettime:         # (edi: which clock, rsi: struct timespec *)
  mov eax, 228
  syscall
  test eax, eax
  jne 3f
  cmp edi, 31
  ja 3f
  mov edx, 0x821       # CLOCK_REALTIME, REALTIME_COARSE, TAI
  bt edx, edi
  jc 1f
  mov edx, 0xd2        # CLOCK_MONOTONIC, MONOTONIC_RAW, MONOTONIC_COARSE, BOOTTIME
  bt edx, edi
  jnc 3f               # the clocks of processes and threads stay as they are
  xor r9d, r9d
  mov r10, [rip + steady_since]
  jmp 2f
1:
  mov r9, [rip + shift]
  mov r10, [rip + wall_since]
2:
  imul rax, [rsi], 1000000000
  add rax, [rsi + 8]
  add r9, rax          # r9: now, moved
  sub rax, r10
  imul rax, [rip + slow]
  sar rax, 10
  sub r9, rax          # less what is missing since then
  mov rax, r9
  xor edx, edx
  mov ecx, 1000000000
  div rcx
  mov [rsi], rax
  mov [rsi + 8], rdx
  xor eax, eax
3:
  ret

gettimeofday:          # (rdi: struct timeval *)
  test rdi, rdi
  je 4f
  mov rsi, rdi
  xor edi, edi
  call clock_gettime
  mov rax, [rsi + 8]
  xor edx, edx
  mov ecx, 1000
  div rcx
  mov [rsi + 8], rax
4:
  xor eax, eax
  ret

time:                  # (rdi: time_t *, or 0)
  push rdi
  sub rsp, 16
  mov rsi, rsp
  xor edi, edi
  call clock_gettime
  mov rax, [rsp]
  add rsp, 16
  pop rdi
  test rdi, rdi
  je 5f
  mov [rdi], rax
5:
  ret
