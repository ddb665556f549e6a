#!/bin/bash
# Runs a test program of the vmm in an emulated host with a true KVM, where this machine's lacks what it needs. From the repository, for example:
#
#   apt-get download linux-image-6.1.0-59-cloud-amd64 shim-signed grub-efi-amd64-signed
#   for package in *.deb; do dpkg -x "$package" /tmp/packages; done
#   cargo test -p vmm --test vmm --no-run          # prints the name of the program
#   vmm/tests/emulated_host.sh /tmp/packages target/debug/build/vmm/.../out/vmm-... secure_boot --skip without_smm --nocapture --test-threads 1
#
# It needs qemu-system-x86, busybox-static, cpio and lz4. It ends with the code of the program.
set -euo pipefail
packages=$(realpath "$1") program=$(realpath "$2")
shift 2
# Where the program looks for it.
vmm=${program%/build/*}/vmm
host=$(mktemp -d)
trap 'rm -rf "$host"' EXIT
mkdir -p "$host"/root/{bin,proc,dev,sys,tmp,modules,usr/lib}

add() { mkdir -p "$host/root$(dirname "$1")" && cp -L "$1" "$host/root$1"; }
cp /bin/busybox "$host/root/bin"
for module in irqbypass kvm kvm-amd; do
    find "$packages/lib/modules" -name "$module.ko" -exec cp {} "$host/root/modules" \;
done
for file in "$vmm" "$program" $(ldd "$vmm" "$program" | grep -o '/[^ :]*' | sort -u); do add "$file"; done
# What guests boot: this machine's firmware, and what is in the packages.
for file in /usr/share/OVMF/OVMF_{CODE_4M.secboot,VARS_4M.ms}.fd /boot/memtest86+x64.efi; do
    [ ! -e "$file" ] || add "$file"
done
[ ! -e "$packages/boot/memtest86+x64.efi" ] || install -D -t "$host/root/boot" "$packages/boot/memtest86+x64.efi"
for directory in shim grub; do
    [ ! -e "$packages/usr/lib/$directory" ] || cp -r "$packages/usr/lib/$directory" "$host/root/usr/lib"
done
# A guest with a quick timer ends the emulator (docs/development/lab.md).
cat >"$host/root/init" <<END
#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin QUORATE_TEST_EMULATED=1
mount -t proc none /proc
mount -t sysfs none /sys
mount -t devtmpfs none /dev
insmod /modules/irqbypass.ko
insmod /modules/kvm.ko min_timer_period_us=100000
insmod /modules/kvm-amd.ko
$program $*
echo "the program ended with code \$?"
poweroff -f
END
chmod +x "$host/root/init"
(cd "$host/root" && find . | cpio -o -H newc --quiet | lz4 -l -q -c) >"$host/initrd"
qemu-system-x86_64 -M q35 -accel tcg,thread=multi -cpu max -m 2048 -nographic -no-reboot -nic none \
    -kernel "$packages"/boot/vmlinuz-* -initrd "$host/initrd" \
    -append "console=ttyS0 panic=-1 quiet clocksource=tsc tsc=reliable" </dev/null | tee "$host/said"
exit "$(sed -n 's/^the program ended with code \([0-9]*\).*/\1/p' "$host/said" | grep . || echo 1)"
