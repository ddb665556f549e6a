# A guest of one boot sector that powers itself off when its ACPI power button is pressed. It writes 1 to the first byte
# of sector 1 once it is ready for that.
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    PM1_STATUS, 0x600
        .set    PM1_ENABLE, 0x602
        .set    PM1_CONTROL, 0x604
        .set    POWER_BUTTON, 1 << 8
        .set    SLEEP_ENABLE, 1 << 13

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     $PM1_ENABLE, %dx
        mov     $POWER_BUTTON, %ax
        out     %ax, %dx
        movb    $1, BUFFER
        mov     $0x4300, %ax
        mov     $0x80, %dl
        mov     $LOADED + packet - start, %si
        int     $0x13

poll:   sti
        hlt
        mov     $PM1_STATUS, %dx
        in      %dx, %ax
        test    $POWER_BUTTON, %ax
        jz      poll
        mov     $PM1_CONTROL, %dx
        mov     $SLEEP_ENABLE, %ax
        out     %ax, %dx
        jmp     poll

packet: .word   16, 1, BUFFER, 0
        .quad   1
        .org    510
        .word   0xaa55
