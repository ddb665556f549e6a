# A guest of one boot sector that writes its disk all the time and checks it. Number n goes to slot n % 64, each slot in a cluster of its own
# from 1 MiB on, where it has to find n - 64. So at any moment the slots hold 64 numbers in a row, and a write that is lost, or a read from a
# layer of the past, ends it. It goes on from the highest that it finds, and counts its boots in sector 1.
#
#   as --32 -o writer.o writer.s && objcopy -O binary writer.o writer.raw
        .code16
        .set    LOADED, 0x7c00
        .set    BUFFER, 0x8000
        .set    PACKET, LOADED + packet - start
        .set    READ, 0x42
        .set    WRITE, 0x43
        .set    SLOTS, 64

start:  xor     %ax, %ax
        mov     %ax, %ds
        mov     $READ, %ah
        call    sector
        incl    BUFFER
        mov     $WRITE, %ah
        call    sector

        xor     %ebx, %ebx              # n
        xor     %edi, %edi
scan:   mov     $READ, %ah
        call    slot
        cmp     BUFFER, %edi
        cmovb   BUFFER, %edi
        inc     %bx
        cmp     $SLOTS, %bx
        jb      scan
        mov     %edi, %ebx

next:   inc     %ebx
        mov     $READ, %ah
        call    slot
        mov     %ebx, %eax
        sub     $SLOTS, %eax
        jae     1f
        xor     %eax, %eax
1:      cmp     BUFFER, %eax
        jne     broken
        mov     %ebx, BUFFER
        mov     $WRITE, %ah
        call    slot
        test    $7, %bl                 # rests until the next tick after each eighth
        jnz     next
        sti
        hlt
        jmp     next

broken: cli
        hlt
        jmp     broken

slot:   mov     %bx, %cx
        and     $SLOTS - 1, %cx
        shl     $7, %cx
        add     $2048, %cx
        mov     %cx, PACKET + 8
sector: pushal
        xor     %al, %al
        mov     $0x80, %dl
        mov     $PACKET, %si
        int     $0x13
        popal
        jc      broken
        ret

packet: .word   16, 1, BUFFER, 0
        .quad   1
        .org    510
        .word   0xaa55
