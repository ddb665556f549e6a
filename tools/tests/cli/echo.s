# A guest of one boot sector that returns each UDP datagram to its sender, through the gateway of an overlay network.
# It drives one transitional virtio NIC through the legacy registers (virtio 1.2, 4.1.4.8), by polling. Each queue has
# one descriptor, so all entries of the available rings stay 0.
        .code16
        .set    RX, 0x8000
        .set    TX, 0xb000
        .set    AVAILABLE_INDEX, 0x1002         # The offsets in a queue of 256 entries.
        .set    USED_INDEX, 0x2002
        .set    BUFFER, 0xe000
        .set    ETHERNET, BUFFER + 10
        .set    IP, ETHERNET + 14
        .set    UDP, IP + 20

        .macro  register offset, value, size=%ax
        lea     \offset(%bp), %dx
        mov     \value, %eax
        out     \size, %dx
        .endm

        # Hands the descriptor of a queue to the device, and waits until the device has used it.
        .macro  submit queue, number
        incw    \queue + AVAILABLE_INDEX
        register 16, $\number
        mov     \queue + AVAILABLE_INDEX, %ax
1:      pause
        cmp     \queue + USED_INDEX, %ax
        jne     1b
        .endm

        .macro  swap first, second, register
        mov     \first, \register
        xchg    \second, \register
        mov     \register, \first
        .endm

        xor     %ax, %ax
        mov     %ax, %ds
        mov     %ax, %es
        mov     $RX, %di
        mov     $(BUFFER - RX) / 2, %cx
        cld
        rep stosw

        mov     $0xb102, %ax                    # PCI BIOS: find the device.
        mov     $0x1000, %cx
        mov     $0x1af4, %dx
        xor     %si, %si
        int     $0x1a
        mov     $0xb10c, %ax                    # Enable I/O ports and bus mastering, and disable the interrupt.
        mov     $4, %di
        mov     $0x405, %cx
        int     $0x1a
        mov     $0xb109, %ax                    # Read BAR 0.
        mov     $0x10, %di
        int     $0x1a
        and     $0xfffc, %cx
        mov     %cx, %bp
        cli

        movw    $BUFFER, RX
        movw    $2048, RX + 8
        movw    $2, RX + 12                     # The device writes this buffer.
        movw    $BUFFER, TX
        register 18, $0, %al                    # Reset.
        register 18, $3, %al
        register 14, $0
        register 8, $(RX>>12), %eax
        register 14, $1
        register 8, $(TX>>12), %eax
        register 18, $7, %al                    # DRIVER_OK

receive:
        submit  RX, 0
        cmpw    $0x0008, ETHERNET + 12
        jne     receive
        cmpb    $17, IP + 9
        jne     receive
        swap    ETHERNET, (ETHERNET+6), %eax    # Swapping changes no checksum.
        swap    (ETHERNET+4), (ETHERNET+10), %ax
        swap    (IP+12), (IP+16), %eax
        swap    UDP, (UDP+2), %ax
        movl    $0x710e, ETHERNET               # Each gateway sends from its own address, but guests send to 0e:71:0:0:0:0.
        movw    $0, ETHERNET + 4
        movw    $0, BUFFER                      # No offloads.
        mov     IP + 2, %ax
        xchg    %al, %ah
        add     $IP - BUFFER, %ax
        mov     %ax, TX + 8
        submit  TX, 1
        jmp     receive

        .org    510
        .word   0xaa55
