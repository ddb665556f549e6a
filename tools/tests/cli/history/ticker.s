# A boot sector that is nearly idle: it writes 4 KiB every 18 ticks of the BIOS timer (18.2 Hz), and halts in between.
        .code16
        .set    TICKS, 0x46c
        .set    PACKET, 0x7c00 + packet - start

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     TICKS, %bx
wait:   sti
        hlt
        mov     TICKS, %ax
        sub     %bx, %ax
        cmp     $18, %ax
        jb      wait
        add     %ax, %bx
        push    %bx
        mov     $0x4300, %ax            # extended write
        mov     $0x80, %dl
        mov     $PACKET, %si
        int     $0x13
        pop     %bx
        jmp     wait

packet: .word   16, 8, 0x8000, 0        # size, sectors, buffer
        .quad   2048
        .org    510
        .word   0xaa55
