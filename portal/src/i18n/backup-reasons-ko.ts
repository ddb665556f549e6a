// Korean translations of the common reasons and warnings of backups.

export const BACKUP_REASONS: readonly (readonly [english: RegExp, korean: string])[] = [
  [/\bwaiting for another operation on the VM/g, "가상 머신의 다른 작업을 기다리는 중"],
  [/^waiting for a host$/g, "호스트를 기다리는 중"],
  [/\binterrupted; waiting for another attempt/g, "중단되어 재시도를 기다리는 중"],
  [/\bit has no exclusive writable disk/g, "이 가상 머신만 쓰는 쓰기 가능 디스크가 없습니다"],
  [/(\S+) is not on a storage domain(?=; run `quorate disk adopt)/g, "$1 파일이 스토리지 도메인에 없습니다"],
  [/\bthe repository has damaged files/g, "저장소에 손상된 파일이 있습니다"],
  [/\bsome backups are damaged, and `quorate backup list` marks them/g, "일부 백업이 손상되었으며 백업 목록에 표시됩니다"],
  [/\bdisk (\S+) is not in the backup, and keeps its content/g, "$1 디스크는 백업에 없으므로 내용이 유지됩니다"],
  [
    /\bdisk (\S+) is left out: shareable and read-only disks are in no backup/g,
    "$1 디스크는 제외됩니다. 공유 가능 디스크와 읽기 전용 디스크는 백업되지 않습니다",
  ],
  [
    /\ba CD-ROM drive is empty, because the site no longer has its ISO image/g,
    "사이트에 ISO 이미지가 없어 CD-ROM 드라이브가 비어 있습니다",
  ],
  [/\bthe site has no cluster (\S+), so the VM is in the default cluster/g, "$1 클러스터가 없어 가상 머신이 기본 클러스터에 생성됩니다"],
  [/\bno backup schedule selects the restored VM/g, "복원된 가상 머신을 선택하는 백업 일정이 없습니다"],
  [/\bthe device (\S+) has another disk than in the backup/g, "$1 장치의 디스크가 백업의 디스크와 다릅니다"],
  [
    /\ba canceled merge of its disks has not stopped yet; try again in a moment/g,
    "취소된 디스크 병합이 아직 중지되지 않았습니다. 잠시 후 다시 시도하십시오",
  ],
  [/\bmust be between 5 minutes and a year/g, "5분 이상 1년 이하여야 합니다"],
  [/\bmust be longer than the interval, because a backup takes time/g, "백업에 시간이 걸리므로 간격보다 길어야 합니다"],
  [/(\S+) is both selected and excluded/g, "$1 가상 머신이 선택과 제외에 모두 있습니다"],
  [/\ba schedule uses it\b/g, "일정에서 사용 중입니다"],
  [/\bbackup task (\d+) uses it\b/g, "$1번 백업 작업에서 사용 중입니다"],
  [/\bit has backups, and this site may have the only copy of its recovery key/g, "백업이 있으며 복구 키가 이 사이트에만 있을 수 있습니다"],
];
