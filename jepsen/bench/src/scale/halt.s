# The cheapest guest of a real VMM: a PVH kernel that halts with interrupts disabled, so its vCPU never wakes up.
.code32
.globl _start
_start:
    cli
    hlt
    jmp _start

.section .note.pvh, "a", @note
    .long 4, 4, 18
    .asciz "Xen"
    .long _start
