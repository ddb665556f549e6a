# A guest of one boot sector that writes on request. It prints "booted" on the serial port. For each digit N that it
# receives, it fills the sector at N * 16 MiB with that digit, and then prints the digit, or "!" after an error.
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    PACKET, LOADED + packet - start

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     %ax, %es
        cld
        mov     $LOADED + banner - start, %si
        mov     $packet - banner, %cx
1:      lodsb
        call    print
        loop    1b

next:   xor     %ah, %ah
        int     $0x16
        mov     $BUFFER, %di
        mov     $512, %cx
        rep stosb
        and     $0xf, %eax
        shl     $15, %eax
        mov     %eax, PACKET + 8
        mov     $0x4300, %ax
        mov     $0x80, %dl
        mov     $PACKET, %si
        int     $0x13
        mov     BUFFER, %al
        jnc     1f
        mov     $0x21, %al
1:      call    print
        jmp     next

# SeaBIOS connects its keyboard and its screen to the serial port.
print:  mov     $0xe, %ah
        mov     $7, %bx
        int     $0x10
        ret

banner: .ascii  "booted"
packet: .word   16, 1, BUFFER, 0
        .quad   0
        .org    510
        .word   0xaa55
