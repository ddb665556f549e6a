# A guest of one boot sector that reports its VM generation ID. At each timer tick it writes to sector 1: the 16 bytes
# of the ID, the status byte of GPE0 (bit 5 is the notification), and at offset 20 a counter. It needs 64 MiB of memory,
# whose last page has the ID.
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    ID, 64 * 1024 * 1024 - 4096
        .set    GPE0_STATUS, 0x620

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     %ax, %es
next:   mov     $0x87, %ah              # copy from extended memory
        mov     $8, %cx
        mov     $LOADED + table - start, %si
        int     $0x15
        mov     $GPE0_STATUS, %dx
        in      %dx, %al
        mov     %al, BUFFER + 16
        incl    BUFFER + 20
        mov     $0x4300, %ax            # write a sector
        mov     $0x80, %dl
        mov     $LOADED + packet - start, %si
        int     $0x13
        sti
        hlt
        jmp     next

        .macro  segment base
        .word   0xffff, \base & 0xffff
        .byte   (\base >> 16) & 0xff, 0x93, 0, \base >> 24
        .endm
table:  .quad   0, 0
        segment (ID)
        segment (BUFFER)
        .quad   0, 0
packet: .word   16, 1, BUFFER, 0
        .quad   1
        .org    510
        .word   0xaa55
