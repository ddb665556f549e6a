// The administration of storage domains, in Korean.

import type { domainsInEnglish } from "./domains-en.ts";

export const domainsInKorean: typeof domainsInEnglish = {
  pathHelp: {
    local: "이 호스트의 디렉터리입니다. 이 호스트의 가상 머신만 사용할 수 있습니다.",
    shared: "모든 호스트가 같은 경로에 마운트한 파일 시스템의 디렉터리입니다.",
    nfs: "내보내기 경로입니다(예: nas1:/export/vms).",
    cephfs: "파일 시스템에 이미 있는 디렉터리입니다. 기본값은 /입니다.",
  },
  monitors: "모니터",
  monitorsHelp: "IP 주소를 쉼표로 구분해 입력합니다. 기본 포트는 6789입니다.",
  cephClient: "Ceph 사용자",
  cephKey: "Ceph 키",
  fileSystem: "파일 시스템",
  rbdPool: "RBD 풀",
  rbdImage: "RBD 이미지",
  rbdImageHelp: "모든 호스트가 이미지에 쓰므로 exclusive-lock 기능이 없어야 합니다.",
  blocklisting: {
    useReservations: "Ceph 차단 목록으로 호스트 축출",
    reservationsHelp:
      "호스트가 Ceph 클라이언트를 등록하며, 연결할 수 없는 호스트는 차단됩니다. 해제 방식이 storage인 가상 머신에 필요합니다.",
    isReserved: "연결 가능한 호스트가 모두 등록되었습니다.",
    isNotReserved: "등록되지 않은 호스트는 축출할 수 없습니다.",
  },
  nfsVersion: "NFS 버전",
  discover: "대상 검색",
  noTargets: "포털이 이 호스트에 제공하는 대상이 없습니다. 어레이의 이니시에이터 권한을 확인하십시오.",
  selectTarget: "대상 선택",

  import: "스토리지 도메인 가져오기",
  importLunsHelp: "도메인의 모든 LUN(WWID, 장치 경로 또는 iSCSI LUN 번호)을 쉼표로 구분해 입력합니다.",
  scan: "검사",
  scanHelp: "검사는 oVirt 또는 다른 사이트의 도메인 내용을 보여 주며 아무것도 변경하지 않습니다.",
  contents: "내용",
  formerName: "이전 이름",
  importNow: "가져오기",
  importHelp: "가상 머신은 중지된 상태로 가져옵니다.",
  ovirtHelp: "먼저 oVirt 호스트 임대를 1분간 감시합니다. 파일 스토리지에서는 기존 images 디렉터리를 삭제할 때까지 공간이 유지됩니다.",
  stillAttached: "이전 소유자가 이 도메인을 분리하지 않았습니다. 먼저 그쪽에서 분리한 뒤 가져오십시오.",
  force: "강제",
  forceImportHelp:
    "이전 사이트나 엔진이 영구적으로 사라졌고 그 가상 머신이 실행 중이 아닐 때만 선택하십시오. 그렇지 않으면 디스크가 손상됩니다.",
  forceOvirtHelp: "OVF에 없는 스냅샷도 병합됩니다.",

  location: "위치",
  warning: "공간 부족 경고",
  warningHelp: "여유 공간이 이 비율 미만이면 알림을 표시합니다.",
  critical: "임계 여유 공간",
  criticalHelp: "이 값 미만이면 실행 중인 가상 머신에만 공간을 할당합니다.",
  criticalSyntax: "0 이상의 GiB 값을 입력하십시오.",
  required: "필수",
  requiredHelp: "도메인에 접근할 수 없는 호스트는 비작동 상태가 됩니다.",
  passwordHelp: "이후 로그인에 사용됩니다. 비워 두면 현재 암호를 유지합니다.",
  addLuns: "LUN 추가",
  activateHelp: "가상 머신과 작업에서 이 스토리지 도메인을 다시 사용할 수 있습니다.",
  detach: "분리",
  detachHelp: "다른 사이트에서 가져올 수 있도록 이 사이트가 도메인 사용을 중지하고 최종 메타데이터를 기록합니다.",
  deleteWarning: (disks) => `스토리지 도메인과 디스크 ${disks}개가 사이트에서 제거됩니다. 스토리지의 데이터와 가상 머신 정의는 유지됩니다.`,
  forceDeleteHelp: "스토리지가 영구적으로 손실된 경우처럼 분리되지 않은 도메인도 제거합니다.",
};
