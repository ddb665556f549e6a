# A guest of one boot sector that writes on request. It prints "booted" on the serial port. For each digit N that it
# receives, it fills the sector at N * 16 MiB with that digit, and then prints the digit, or "!" after an error.
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    PACKET, LOADED + packet - start
        .set    DATA, 0x3f8
        .set    LINE_STATUS, 0x3fd

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     %ax, %es
        cld
        mov     $LOADED + banner - start, %si
        mov     $packet - banner, %cx
        mov     $DATA, %dx
1:      lodsb
        out     %al, %dx
        loop    1b

next:   sti
        hlt
        mov     $LINE_STATUS, %dx
        in      %dx, %al
        test    $1, %al
        jz      next
        mov     $DATA, %dx
        in      %dx, %al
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
1:      mov     $DATA, %dx
        out     %al, %dx
        jmp     next

banner: .ascii  "booted"
packet: .word   16, 1, BUFFER, 0
        .quad   0
        .org    510
        .word   0xaa55
