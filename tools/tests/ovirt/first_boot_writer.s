# A guest of one boot sector for the tests of the importer. In its first boot it writes a rising number to another place
# of its disk about once a second, and once more when its power button is pressed. In later boots it writes nothing, so
# its disk can be compared with the source's. It always powers off at the button.
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    PACKET, LOADED + packet - start
        .set    READ, 0x42
        .set    WRITE, 0x43
        .set    PM1_STATUS, 0x600
        .set    PM1_CONTROL, 0x604
        .set    POWER_BUTTON, 0x100
        .set    SLEEP_ENABLE, 0x2000

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     $READ, %ah
        call    sector
        mov     BUFFER, %ebp            # not zero in a later boot
        xor     %ebx, %ebx

next:   inc     %ebx
        call    record
        mov     $16, %cx
tick:   sti
        hlt
        mov     $PM1_STATUS, %dx
        in      %dx, %ax
        test    $POWER_BUTTON, %ax
        loopz   tick
        jz      next

        or      $0x80000000, %ebx       # marks a clean shutdown
        call    record
        mov     $PM1_CONTROL, %dx
        mov     $SLEEP_ENABLE, %ax
        out     %ax, %dx
broken: cli
        hlt
        jmp     broken

# Writes %ebx to one of 128 clusters from 1 MiB on, and to sector 1.
record: test    %ebp, %ebp
        jnz     1f
        mov     %ebx, BUFFER
        imul    $37, %bx, %ax
        and     $127, %ax
        shl     $7, %ax
        add     $2048, %ax
        call    write
        mov     $1, %ax
write:  mov     %ax, PACKET + 8
        mov     $WRITE, %ah
sector: pushal
        xor     %al, %al
        mov     $0x80, %dl
        mov     $PACKET, %si
        int     $0x13
        popal
        jc      broken
1:      ret

packet: .word   16, 1, BUFFER, 0
        .quad   1
        .org    510
        .word   0xaa55
