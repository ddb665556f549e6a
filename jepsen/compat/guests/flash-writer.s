# A stand-in for OVMF's code, which a software KVM cannot boot. It uses the variable flash as OVMF does: each boot programs
# one more '#' into free space of the variable store, then prints what the flash holds there. So the output counts the
# boots that the stored variables have seen. This is the last 64 KiB of the firmware image, mapped at 0xffff0000.
.intel_syntax noprefix
.set IMAGE, 0xffff0000
.set MARKS, 0xffc00000 + 0x30000
.code16
.globl _start
_start:
    cli
    .byte 0x66                          # load all 32 bits of the base
    lgdt cs:[gdtr]
    mov eax, cr0
    or al, 1
    mov cr0, eax
    .byte 0x66, 0xea                    # far jump with a 32-bit offset
    .long IMAGE + protected
    .word 8
.code32
protected:
    mov ax, 16
    mov ds, ax
    mov dx, 0x3f8
    mov esi, MARKS - 1
1:  inc esi
    mov al, [esi]
    cmp al, 0xff
    jne 1b
    mov byte ptr [esi], 0x10            # CFI: program a byte
    mov byte ptr [esi], '#'
    mov byte ptr [esi], 0xff            # CFI: back to read mode
    mov al, ':'
    out dx, al
    mov esi, MARKS
2:  mov al, [esi]
    cmp al, 0xff
    je 3f
    out dx, al
    inc esi
    jmp 2b
3:  mov al, ';'
    out dx, al
    mov al, '\n'
    out dx, al
4:  hlt
    jmp 4b

.balign 8
gdt:
    .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff
gdtr:
    .word 23
    .long IMAGE + gdt
.org 0xfff0                             # reset vector
.code16
    jmp _start
.org 0x10000
