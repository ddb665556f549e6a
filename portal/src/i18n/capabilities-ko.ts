// The consequence and the fix of each missing host capability, in Korean.

export const fallbackInKorean: Readonly<Record<string, string | undefined>> = {
  "io-uring": "디스크가 더 느린 작업 스레드를 사용합니다. sysctl kernel.io_uring_disabled를 0으로 설정하십시오.",
  landlock: "샌드박스가 Landlock 대신 마운트 네임스페이스를 사용합니다. 커널 매개변수 lsm=에 landlock을 추가하십시오.",
  iommu: "PCI 장치와 VF를 할당할 수 없습니다. VT-d 또는 AMD-Vi를 켜고, Intel에서는 커널 매개변수 intel_iommu=on을 추가하십시오.",
  wireguard: "암호화된 오버레이 네트워크를 쓸 수 없습니다. FIPS 모드가 아닌 CONFIG_WIREGUARD 커널을 쓰거나 암호화를 끄십시오.",
  "socket-abort": "리스가 만료될 때 NFS가 멈추면 워치독이 호스트를 리셋합니다. CONFIG_INET_DIAG_DESTROY 커널을 사용하고 ss를 설치하십시오.",
  "cgroup-v2": "게스트의 프로세스가 모두 끝났는지 확인할 수 없습니다. 커널 매개변수 systemd.unified_cgroup_hierarchy=1을 추가하십시오.",
  pressure: "통계에 CPU, 메모리, I/O 압력이 없습니다. 커널 매개변수 psi=1을 추가하십시오.",
};
