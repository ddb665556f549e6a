# A guest that executes one virtio-blk request for each message on its serial console. guest.py builds the messages.
#
# A message is "<", the bytes of `message`, and ">". Each byte is two letters from "a" to "p". The response has the same
# form, with the bytes of `response`. The guest runs in PVH's flat 32-bit mode, which cannot map a 64-bit BAR, so it
# uses the PCI configuration access capability (virtio 1.2, 4.1.4.9).
.intel_syntax noprefix
.code32
.set STACK, 0x180000
.set DATA, 0x200000
.set APIC, 0xfee00000
.set SERIAL, 0x3f8
.set DEVICE_STATUS, 20

.macro config_select register
    lea eax, \register
    mov dx, 0xcf8
    out dx, eax
    mov dx, 0xcfc
.endm
.macro config_write register, value
    config_select \register
    mov eax, \value
    out dx, eax
.endm
# ebp is the configuration address of the capability.
.macro bar_select position, bytes
    config_write [ebp+8], \position
    config_write [ebp+12], \bytes
    config_select [ebp+16]
.endm
.macro bar_write position, bytes, value
    bar_select \position, \bytes
    lea eax, [\value]
.if \bytes == 1
    out dx, al
.elseif \bytes == 2
    out dx, ax
.else
    out dx, eax
.endif
.endm

.globl _start
_start:
    lgdt [gdtr]
    ljmp 0x08, offset loaded
loaded:
    mov ax, 0x10
    mov ds, ax
    mov es, ax
    mov ss, ax
    lidt [idtr]
    cld
    mov dx, 0x602                           # enable the power button
    mov ax, 0x100
    out dx, ax
    mov al, 0xff                            # the only interrupt is the APIC timer, every 50 ms
    out 0x21, al
    out 0xa1, al
    mov dword ptr [APIC + 0xf0], 0x1ff
    mov dword ptr [APIC + 0x3e0], 0x0b
    mov dword ptr [APIC + 0x320], 0x20020
    mov dword ptr [APIC + 0x380], 50000000
idle:
    mov esp, STACK
    sti
    hlt
    jmp idle
tick:
    mov dword ptr [APIC + 0xb0], 0
    mov dx, 0x600
    in ax, dx
    test ax, 0x100
    jz receive
    mov dx, 0x604                           # power off
    mov ax, 0x2000
    out dx, ax
    hlt

receive:
    mov dx, SERIAL + 5
    in al, dx
    test al, 1
    jz idle
    mov dx, SERIAL
    in al, dx
    cmp al, '>'
    je execute
    cmp al, '<'
    jne 1f
    mov byte ptr [letter_count], 0
    jmp receive
1:  movzx ebx, byte ptr [letter_count]
    inc byte ptr [letter_count]
    shr ebx, 1
    sub al, 'a'
    shl byte ptr [message + ebx], 4
    or [message + ebx], al
    jmp receive

execute:
    cmp byte ptr [letter_count], 2 * 48
    jne receive
    mov byte ptr [status], 0xff
    mov ebx, [function]
    config_select [ebx]
    in eax, dx
    cmp eax, 0x10421af4
    jne respond
    config_write [ebx+4], 0x406             # memory space and bus master, no INTx
    config_select [ebx+0x34]
    in eax, dx
1:  movzx ebp, al
    add ebp, ebx
    config_select [ebp]
    in eax, dx
    mov ecx, eax
    shr eax, 8
    and ecx, 0xff0000ff
    cmp ecx, 0x05000009
    jne 1b

    bar_write DEVICE_STATUS, 1, 0
1:  in al, dx
    test al, al
    jnz 1b
    mov word ptr [available + 2], 0
    mov word ptr [used + 2], 0
    bar_write DEVICE_STATUS, 1, 3
    bar_write 8, 4, 0                       # the offered ones of FLUSH, DISCARD and WRITE_ZEROES
    bar_select 4, 4
    in eax, dx
    and eax, 0x6200
    mov [features], eax
    mov ecx, eax
    bar_write 12, 4, ecx
    bar_write 8, 4, 1                       # VERSION_1
    bar_write 12, 4, 1
    bar_write DEVICE_STATUS, 1, 11
    bar_write 24, 2, 4                      # queue 0: size, rings, enable
    bar_write 32, 4, descriptors
    bar_write 40, 4, available
    bar_write 48, 4, used
    bar_write 28, 2, 1
    bar_write DEVICE_STATUS, 1, 15
    bar_select 0x2000, 4
    in eax, dx
    mov [capacity], eax

    mov ecx, [data_bytes]
    mov [descriptors + 24], ecx
    mov word ptr [descriptors + 14], 2      # a flush has no data descriptor
    jecxz 2f
    mov word ptr [descriptors + 14], 1
    mov ebx, ecx
    mov edi, DATA
1:  mov esi, offset pattern
    mov ecx, 4
    rep movsd
    sub ebx, 16
    jnz 1b
2:  mov word ptr [available + 2], 1
    bar_write 0x3000, 2, 0
1:  pause
    cmp word ptr [used + 2], 0
    je 1b

respond:
    mov dx, SERIAL
    mov al, '<'
    out dx, al
    mov esi, offset response
1:  mov al, [esi]
    shr al, 4
    add al, 'a'
    out dx, al
    lodsb
    and al, 15
    add al, 'a'
    out dx, al
    cmp esi, offset status
    jbe 1b
    mov al, '>'
    out dx, al
    jmp receive

.balign 16
descriptors:
    .long header, 0, 16, 0x10001
    .long DATA, 0, 0, 0x20001
    .long status, 0, 1, 2
    .fill 16
available: .fill 16
used: .fill 48
gdt: .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff
idt:
    .fill 0x20, 8, 0
    .word tick - _start, 0x08, 0x8e00, 0x10
gdtr:
    .word 23
    .long gdt
idtr:
    .word 0x21 * 8 - 1
    .long idt
letter_count: .long 0

message:
header: .fill 16
pattern: .fill 16
function: .long 0
data_bytes: .long 0
response:
tag: .quad 0
capacity: .long 0
features: .long 0
status: .byte 0
    .fill 128                               # takes the excess of a garbled message

.section .note.pvh, "a", @note
    .long 4, 4, 18
    .asciz "Xen"
    .long _start
