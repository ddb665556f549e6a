# A guest of one boot sector that shuts down for as long as a test wants. It writes 1 to the first byte of sector 1 when
# it is ready for its ACPI power button, and 2 when that was pressed. It powers itself off once the first byte of
# sector 2 is not 0.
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
        call    report

poll:   sti
        hlt
        mov     $PM1_STATUS, %dx
        in      %dx, %ax
        test    $POWER_BUTTON, %ax
        jz      poll
        movb    $2, BUFFER
        call    report

stop:   sti
        hlt
        mov     $0x4200, %ax
        mov     $LOADED + input - start, %si
        call    disk
        cmpb    $0, BUFFER + 512
        je      stop
        mov     $PM1_CONTROL, %dx
        mov     $SLEEP_ENABLE, %ax
        out     %ax, %dx
        jmp     stop

report: mov     $0x4300, %ax
        mov     $LOADED + output - start, %si
disk:   mov     $0x80, %dl
        int     $0x13
        ret

output: .word   16, 1, BUFFER, 0
        .quad   1
input:  .word   16, 1, BUFFER + 512, 0
        .quad   2
        .org    510
        .word   0xaa55
