<domain type='kvm'>
<name>a</name><uuid>11111111-2222-4333-8444-555555555555</uuid>
<memory unit='GiB'>2</memory><currentMemory>1048576</currentMemory>
<memoryBacking><hugepages><page size='2' unit='M'/></hugepages></memoryBacking>
<vcpu current='2'>4</vcpu>
<cpu mode='host-model'>
<topology sockets='2' dies='1' cores='2' threads='1'/>
<numa><cell cpus='0-1' memory='1048576'/><cell cpus='2,3' memory='1048576'/></numa>
</cpu>
<os>
<type arch='x86_64' machine='q35'>hvm</type><smbios mode='sysinfo'/>
<loader type='pflash' secure='yes'>/OVMF_CODE.fd</loader><nvram>/a.fd</nvram>
<boot dev='hd'/>
</os>
<sysinfo type='smbios'><system><entry name='serial'>S1</entry></system></sysinfo>
<clock offset='variable' basis='utc' adjustment='3600'/>
<devices>
<disk><driver type='qcow2' discard='unmap'/><source file='/srv/a.qcow2'/><target dev='vda' bus='virtio'/>
<backingStore><format type='raw'/><source dev='/dev/a'/></backingStore>
<iotune><total_iops_sec>100</total_iops_sec></iotune><blockio logical_block_size='4096'/>
<encryption/>
</disk>
<disk type='network'><source protocol='rbd' name='a/b'><host name='a' port='1'/></source><target dev='sda'/></disk>
<disk type='volume'><source pool='a' volume='b'/><target dev='sdb'/><address controller='0' unit='1'/></disk>
<disk device='cdrom'><source file='/a.iso'/><target dev='hdc'/><boot order='2'/></disk>
<controller type='scsi' index='0' model='virtio-scsi'/>
<interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br0'/><model type='virtio'/>
<address type='pci' bus='0x00' slot='0x03'/><bandwidth><inbound average='1000'/></bandwidth>
</interface>
<interface type='network'><source network='lab'/><vlan><tag id='30'/></vlan><link state='down'/></interface>
<tpm><backend type='emulator' version='2.0'/></tpm><watchdog action='reset'/>
</devices>
</domain>
