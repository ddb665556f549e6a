# A boot sector that writes its disk on command, so that the VMM itself writes the images in a pack.
# For each letter typed on the console it fills 4 KiB at sector (letter - 'a' + 1) * 136 with that letter, and prints all
# letters since boot. The list lives only in RAM, which proves that a resumed guest has its memory. The stride of 68 KiB
# makes each write a partial qcow2 cluster, which forces a copy from the backing image.
.intel_syntax noprefix
.code16
.globl _start
_start:
    xor ax, ax
    mov ds, ax
    mov es, ax
    mov ss, ax
    mov sp, 0x7c00
    cld
    sti
    mov [drive], dl
    mov cx, 4                           # SeaBIOS flushes its own console output on timer ticks
1:  hlt
    loop 1b
    mov si, offset ready
    call print
next_key:
    xor ah, ah                          # SeaBIOS maps the serial console to the keyboard
    int 0x16
    cmp al, 'a'
    jb next_key
    mov bx, [letter_count]
    mov [letters + bx], al
    inc word ptr [letter_count]
    mov di, 0x8000
    mov cx, 4096
    rep stosb
    sub al, 'a' - 1
    mov ah, 136
    mul ah
    mov [sector], ax
    mov ah, 0x43                        # extended write
    xor al, al
    mov dl, [drive]
    mov si, offset request
    int 0x13
    jc next_key                         # no output: the caller times out
    mov si, offset written
    call print
    mov si, offset line_end
    call print
    jmp next_key

print:
    mov dx, 0x3f8
1:  lodsb
    test al, al
    jz 2f
    out dx, al
    jmp 1b
2:  ret

ready: .asciz "ready;\n"
line_end: .asciz ";\n"
written: .ascii "written:"
letters: .fill 32, 1, 0
letter_count: .word 0
drive: .byte 0
.balign 4
request:                                # disk address packet: size, sector count, buffer, first sector
    .word 16, 8, 0x8000, 0
sector: .quad 0
.org 510
.word 0xaa55
