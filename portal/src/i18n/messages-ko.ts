// Korean translations of host messages, by message code.

import { scaleToUnit } from "../units.ts";
import { fallbackInKorean } from "./capabilities-ko.ts";
import { networkRoleInKorean } from "./host-network-ko.ts";
import { reasonInKorean } from "./reason-text-ko.ts";
import type { MessageCatalog } from "./event-text.ts";

const detail = (why: string) => (why ? ` (${reasonInKorean(why)})` : "");

function formatSize(mib: string): string {
  const [amount, unit] = scaleToUnit(Number(mib));
  return `${amount.toLocaleString("ko", { maximumFractionDigits: 1 })} ${unit}`;
}

function formatDuration(seconds: string): string {
  const [minutes, remainder] = [Math.floor(Number(seconds) / 60), Number(seconds) % 60];
  return minutes === 0 ? `${remainder}초` : remainder === 0 ? `${minutes}분` : `${minutes}분 ${remainder}초`;
}

export const messagesInKorean: MessageCatalog = {
  "vm-fits-nowhere": ({ why }) => `실행할 수 있는 호스트가 없습니다${detail(why)}. 가능해지면 자동으로 시작합니다.`,
  "no-iso": ({ vm, path }) =>
    `${path} 파일은 ISO 이미지가 아닙니다. 압축을 풀거나 다시 내려받거나, 다른 이미지를 넣으십시오: \`quorate vm set ${vm} --cdrom PATH\``,
  "disk-is-wrapped": ({ path, name }) =>
    `${path} 파일은 ${name} 형식이라 부팅할 수 없습니다. 압축을 풀거나 변환하십시오: \`qemu-img convert -O qcow2 FILE NEW.qcow2\``,
  "other-firmware": ({ vm, path, name }) =>
    `${path} 디스크는 다른 펌웨어용으로 보입니다. 바꾼 뒤 전원을 껐다 켜십시오: \`quorate vm set ${vm} --firmware ${name}\``,
  "no-boot-loader": ({ vm, path }) =>
    `${path} 디스크에 부트 로더가 없어 이 디스크로는 부팅할 수 없습니다. 디스크 전체의 이미지를 쓰거나 운영 체제를 설치하십시오: \`quorate vm set ${vm} --cdrom PATH\``,
  "labels-on-no-host": ({ labels }) =>
    `필수 레이블(${labels})이 있는 호스트가 클러스터에 없어 시작할 수 없습니다. 호스트에 레이블을 추가하거나, 레이블을 지우고 태그를 쓰십시오.`,
  "ha-on-local-disk": ({ disk, host }) =>
    `${disk} 디스크가 ${host} 호스트의 로컬 스토리지에 있어, 그 호스트에 장애가 나도 다른 곳에서 시작하지 못합니다. 공유 스토리지 도메인으로 이동하십시오: \`quorate disk move ${disk} DOMAIN\``,
  "ha-unprotected": ({ vm, why }) => `호스트에 장애가 나도 ${vm} 가상 머신은 다시 시작되지 않습니다${detail(why)}.`,
  "ha-unprotected-on-host": ({ host, vms, why }) =>
    `${host} 호스트에 장애가 나도 다음 고가용성 가상 머신은 다시 시작되지 않습니다: ${vms}${detail(why)}.`,
  "single-voter": ({ host }) =>
    `${host} 호스트가 유일한 투표 호스트입니다. 이 호스트가 꺼져 있는 동안 게스트는 다시 시작되지 않고, 모든 호스트에서 리스가 있는 고가용성 게스트가 일시 정지됩니다. 세 번째 호스트나 감시 호스트를 추가하십시오: \`quorate join --witness\``,
  "vm-start-blocked": ({ vm, why }) => `${vm} 가상 머신을 아직 시작할 수 없습니다${detail(why)}.`,
  "vm-waits": ({ vm, why }) => `${vm} 가상 머신이 호스트를 기다립니다${detail(why)}. 가능해지면 자동으로 시작합니다.`,
  "vm-host-silent": ({ host }) =>
    `${host} 호스트가 응답하지 않습니다. 가상 머신이 해당 호스트에서 아직 실행 중일 수 있습니다: \`quorate host show ${host}\``,
  "vm-shutdown-failed": () =>
    "게스트가 제한 시간 안에 종료되지 않았으며 아직 종료 중일 수 있습니다. 강제로 끄면 저장하지 않은 데이터가 손실됩니다.",
  "vm-paused": () => "사용자 요청으로 일시 정지되었습니다. 계속하려면 “재개”를 선택하십시오.",
  "vm-without-lease": () => "호스트와 리더의 연결이 끊어져 중복 실행을 막기 위해 일시 정지되었습니다. 연결이 복구되면 자동으로 재개됩니다.",
  "vm-disk-full": ({ disk, why }) => `${disk} 디스크의 공간이 부족합니다${detail(why)}. 공간이 확보되면 자동으로 재개됩니다.`,
  "vm-disk-failed": ({ disk, why }) => `${disk} 디스크에 I/O 오류가 발생했습니다${detail(why)}. 오류가 해결되면 자동으로 재개됩니다.`,
  "vm-ended": ({ count, wait_s, why }) =>
    `예기치 않게 ${count}회 연속 종료되었습니다${detail(why)}. 종료 ${formatDuration(wait_s)} 후에 다시 시작됩니다.`,
  "vm-ends-again": ({ vm, why }) =>
    `${vm} 가상 머신이 반복해서 종료됩니다${detail(why)}. 원인이 해결될 때까지 재시작 간격이 늘어납니다: \`quorate vm show ${vm}\``,
  "host-lost": ({ host, outlook }) => `${host} 호스트가 응답하지 않습니다: ${reasonInKorean(outlook)}`,
  "host-keeps-guests": ({ vm, why }) => `${vm} 가상 머신을 다른 호스트로 대피시킬 수 없습니다${detail(why)}.`,
  "host-saves-power": ({ host }) =>
    `${host} 호스트는 절전을 위해 꺼져 있으며 필요하면 자동으로 켜집니다: \`quorate host activate ${host}\``,
  "host-wakes": ({ host, why }) => `${host} 호스트의 전원을 켜는 중입니다${detail(why)}.`,
  "host-power-off-failed": ({ host, why }) =>
    `${host} 유휴 호스트의 전원을 끌 수 없습니다${detail(why)}. 펜스 장치를 확인한 뒤: \`quorate host activate ${host}\``,
  "host-power-on-failed": ({ host, why }) =>
    `${host} 호스트의 전원을 켤 수 없습니다${detail(why)}. 수리한 뒤: \`quorate host activate ${host}\``,
  "host-removed": () => "이 호스트는 사이트에서 삭제되었습니다. 다시 사용하려면 `quorate leave`를 실행한 뒤 새 토큰으로 참여시키십시오.",
  "host-runs-no-guest": ({ why }) => `이 호스트는 게스트를 실행할 수 없습니다${detail(why)}.`,
  "host-address-changed": ({ host, current, recorded, role }) =>
    `${host} 호스트의 현재 주소는 ${current} 이지만 다른 호스트는 기록된 주소 ${recorded} 로 연결합니다. ${role === "voter" ? "이 호스트는 로그를 받지 못하므로 다른 투표 호스트에 장애가 발생하면 쿼럼을 상실할 수 있습니다. " : ""}hostd.toml의 주소를 되돌리거나 다른 호스트에서 실행하십시오: \`quorate host set ${host} --address ${current}\``,
  "host-misnamed": ({ host, key, configured, known }) =>
    `hostd.toml의 ${key} 값(${configured})이 사이트에 등록된 값(${known})과 다릅니다. 등록된 값을 변경하려면: \`quorate host set ${host} --${key} ${configured}\``,
  "no-leader": ({ port }) =>
    `리더가 없습니다. 투표 호스트의 과반수가 연결될 때까지 변경할 수 없습니다. 모두 켜져 있다면 호스트 사이의 UDP ${port} 포트가 양방향으로 열려 있는지 확인하십시오.`,
  "disk-nearly-full": ({ directory, free_mib, total_mib }) =>
    `${directory} 파일 시스템의 여유 공간이 ${formatSize(total_mib)} 중 ${formatSize(free_mib)}입니다. 가득 차면 hostd가 중지됩니다: \`du -xh ${directory} | sort -h\``,
  "ca-key-left": () =>
    "삭제된 이 호스트에 사이트의 CA 키가 남아 있습니다. 투표 호스트에 identity/ca.key가 있는지 확인한 뒤 이 호스트에서 삭제하십시오.",
  "voter-lost": ({ host, up, voters }) =>
    `투표 호스트 ${host}에 연결할 수 없습니다. 투표 호스트 ${voters}대 중 ${up}대가 동작 중입니다. 복구하거나 교체하십시오.`,
  "watchdog-not-suspended": ({ hosts }) =>
    `펜싱이 비활성화되어 있지만 워치독이 아직 ${hosts} 호스트를 재시작할 수 있습니다. 이전 릴리스의 quorate-watchdog은 호스트를 재부팅해야 교체됩니다.`,
  "fencing-disarmed": ({ seq }) =>
    `seq ${seq}부터 펜싱이 비활성화되어 장애 호스트의 가상 머신이 다시 시작되지 않습니다. 작업이 끝나면 실행하십시오: \`quorate site fencing arm\``,
  "fence-device-fails": ({ host, device, why }) =>
    `${host} 호스트의 ${device} 펜스 장치에 오류가 있습니다${detail(why)}. 해결한 뒤: \`quorate fence-device test ${host}\``,
  "cluster-lacks-reserve": ({ cluster, host, vms }) =>
    `${host} 호스트에 장애가 발생하면 ${cluster} 클러스터에 가상 머신 ${vms}개를 실행할 용량이 부족합니다: \`quorate simulate host-failure ${host}\``,
  "host-memory-short": ({ host, available_mib, total_mib }) =>
    `${host} 호스트의 메모리가 오버커밋되어 ${formatSize(total_mib)} 중 ${formatSize(available_mib)}만 사용할 수 있습니다. 게스트가 스왑하거나 강제 종료될 수 있으니 일부를 마이그레이션하거나 중지하십시오.`,
  "ksm-fails": ({ host, why }) =>
    `${host} 호스트에서 KSM을 제어할 수 없습니다${detail(why)}. CONFIG_KSM이 있는 커널을 사용하고 hostd가 /sys에 쓸 수 있게 하거나, 클러스터의 KSM을 끄십시오.`,
  "webhook-stuck": ({ webhook, why }) =>
    `${webhook} 웹훅으로 이벤트를 전송하지 못했습니다${detail(why)}. 이벤트는 보관되었다가 다시 전송됩니다: \`quorate webhook list\``,
  "history-not-recorded": ({ hosts }) =>
    `이력 호스트(${hosts})에 기록 중인 데이터 웨어하우스가 없어 보존 기간이 지난 사용량 샘플이 유실됩니다. 원인을 확인하십시오: \`quorate site history\``,
  "background-task-fails": ({ host, task, why }) =>
    `${host} 호스트의 백그라운드 작업(${task})이 계속 실패합니다${detail(why)}. 로그를 확인하십시오: \`quorate host log ${host}\``,
  "consensus-stopped": ({ why }) => `이 호스트의 Raft 합의 처리가 중지되었습니다${detail(why)}. hostd를 다시 시작하고 로그를 확인하십시오.`,
  "leader-hangs": () => "리더의 디스크 I/O 또는 로그 적용이 지연되어 리더 역할을 다른 호스트로 넘깁니다. data_dir의 디스크를 확인하십시오.",
  "leader-refused": () => "다른 호스트가 응답은 하지만 이 리더의 요청을 거부합니다. 호스트의 시계와 부하를 확인하십시오.",
  "log-restored": () =>
    "이 호스트의 데이터 디렉터리가 복사 또는 복원되어 로그를 따라잡을 때까지 쿼럼에 포함되지 않습니다. 다른 투표 호스트를 시작하십시오. 그 데이터가 유실되었다면 로그가 가장 최신인 호스트에서 `quorate site recover`를 실행하고 나머지 호스트를 다시 가입시키십시오.",
  "heartbeat-too-short": ({ round_trip_ms, heartbeat_ms }) =>
    `호스트 사이의 왕복 시간이 ${round_trip_ms} ms에 이릅니다. 모든 호스트의 hostd.toml에서 timers.heartbeat_ms를 ${heartbeat_ms} 이상으로 설정하십시오.`,
  "site-certificate-expires": ({ name, at }) => `${name}의 포털 인증서가 ${at}에 만료됩니다. 사이트 설정에서 교체하십시오.`,
  "site-certificate-expired": ({ name, at }) => `${name}의 포털 인증서가 ${at}에 만료되었습니다. 사이트 설정에서 교체하십시오.`,
  "site-certificate-not-loaded": ({ why }) => `이 호스트가 포털 인증서를 불러올 수 없습니다${detail(why)}.`,
  "certificate-expires": ({ days }) => `이 호스트의 인증서가 ${days}일 뒤에 만료됩니다.`,
  "certificate-not-good": ({ wrong }) =>
    `이 호스트의 인증서를 쓸 수 없습니다${detail(wrong)}. 시계가 맞지 않으면 동기화하십시오: \`timedatectl set-ntp true\``,
  "clocks-apart": ({ leader, here, there }) =>
    `이 호스트의 시계(${here})와 ${leader} 리더의 시계(${there})가 다릅니다. 시간을 동기화하십시오: \`timedatectl set-ntp true\``,
  "no-authority-key": () => "이 투표 호스트에 아직 CA 키가 없습니다. 이 호스트가 리더인 동안에는 새 호스트가 참여할 수 없습니다.",
  "network-failed": ({ host, network, why }) =>
    `${host} 호스트가 ${network} 네트워크를 구성하지 못했습니다${detail(why)}: \`quorate network show ${network}\``,
  "network-no-link": ({ host, network }) =>
    `${host} 호스트에서 ${network} 네트워크의 업링크에 링크가 없습니다. 케이블과 스위치 포트를 확인하십시오.`,
  "network-path": ({ host, network, why }) => `${host} 호스트에서 ${network} 네트워크의 프로브가 실패합니다${detail(why)}`,
  "network-required": ({ host, why }) => `${host} 호스트에 필수 네트워크가 없어 작동 불가 상태이며 게스트를 받지 않습니다: ${why}`,
  "mac-pool-full": ({ cluster }) =>
    `${cluster} 클러스터의 MAC 풀에 할당할 수 있는 주소가 없습니다. 범위를 추가하십시오: \`quorate network mac-pool set\``,
  "overlay-unreachable": ({ host, peers, port }) =>
    `${host} 호스트가 다음 호스트에서 오버레이 응답을 받지 못합니다: ${peers}. 호스트 사이의 UDP ${port} 포트를 양방향으로 열거나, 경로가 최대 크기의 프레임을 전달하는지 확인하십시오.`,
  "capability-missing": ({ host, key }) => `${host} 호스트에 ${key} 기능이 없습니다. ${fallbackInKorean[key] ?? ""}`,
  "pool-stalled": ({ pool, why }) => `${pool} 풀이 부족한 가상 머신을 만들 수 없습니다${detail(why)}.`,
  "dangling-reference": ({ object, why }) => `${object}에 필요한 개체가 없습니다${detail(why)}.`,
  "nic-traffic-limited": ({ why }) => reasonInKorean(why),
  "nic-without-address": ({ vm, nic, why }) =>
    `${nic} NIC를 연결할 수 없어 ${vm} VM을 시작할 수 없습니다${detail(why)}: \`quorate vm set ${vm} --nic\``,
  "probe-blocked": ({ vm, port }) =>
    `${vm} VM의 보안 그룹이 상태 검사를 차단하므로 게스트가 재설정될 수 있습니다: \`quorate security-group allow GROUP in tcp ${port}\``,
  "network-full": ({ network }) =>
    `${network} 네트워크에 할당할 수 있는 주소가 없습니다. 사용하지 않는 NIC를 제거하거나 다른 네트워크를 생성하십시오: \`quorate network show ${network}\``,
  "network-firewall": ({ chain }) =>
    chain === "inet firewalld filter_FORWARD"
      ? "firewalld가 게스트의 외부 연결을 거부합니다. `firewall-cmd --reload`를 실행하여 Quorate 패키지의 영역과 정책을 불러오십시오."
      : chain === "inet firewalld filter_FORWARD_dnat"
        ? "firewalld가 게스트로의 포트 포워딩을 거부합니다. /etc/firewalld/firewalld.conf에서 `StrictForwardPorts=no`로 설정하고 `firewall-cmd --reload`를 실행하십시오."
        : `다른 소프트웨어의 nftables 체인(${chain})이 포워딩되는 패킷을 차단하여 게스트가 외부에 접근할 수 없습니다. 해당 체인에서 qnat* 인터페이스를 허용하십시오.`,
  "network-overlap": ({ network, subnet, route }) =>
    `${network} 네트워크의 서브넷(${subnet})이 이 호스트의 라우팅 경로(${route})와 겹쳐 게스트가 해당 경로에 접근할 수 없습니다. 겹치지 않는 서브넷을 사용하십시오.`,
  "network-unlimited": ({ network, why }) =>
    `이 호스트에서 ${network} 네트워크의 속도 제한 또는 미러 포트가 적용되지 않았습니다${detail(why)}.`,
  "network-role-missing": ({ host, role, subnet }) =>
    `${host} 호스트에 ${networkRoleInKorean(role)} 네트워크(${subnet})의 주소가 없습니다. 주소를 추가하십시오: \`quorate host network show ${host}\``,
  "network-log-older": ({ seq }) =>
    `이 호스트의 로그에 부팅 후 적용했던 seq ${seq}까지의 항목이 없습니다. 게스트의 네트워크를 변경하지 않으며 네트워크를 사용하는 게스트를 시작하지 않습니다. 최신 데이터 디렉터리를 복원하거나 이 호스트에서 네트워크를 사용하는 게스트를 중지하십시오.`,
  "host-network-confirm": ({ host }) =>
    `${host} 호스트의 네트워크 변경이 확정을 기다리고 있습니다. 확정하지 않으면 롤백됩니다: \`quorate host network confirm ${host}\``,
  "host-network-edited": ({ host, files }) =>
    `${host} 호스트에서 Quorate의 네트워크 파일이 수정되었습니다 (${files}). 수정을 되돌리거나 파일을 덮어쓰십시오: \`quorate host network set ${host} --discard\``,
  "host-network-restored": ({ host }) =>
    `${host} 호스트의 마지막 네트워크 변경이 재부팅 후 작동하지 않아 이전 구성을 복원했습니다. 해당 호스트에서 원인을 확인한 뒤 다시 변경하십시오: \`journalctl -b\``,
  "api-address-down": ({ address, why }) => `API 주소(${address})를 사용할 수 없습니다${detail(why)}.`,
  "inbound-failed": ({ host, subject, why }) => `${host} 호스트가 ${subject} 인바운드 접속을 처리하지 못합니다${detail(why)}.`,
  "storage-unreached": ({ storage, count, why }) =>
    `호스트 ${count}대가 ${storage} 스토리지 도메인에 접근하지 못합니다${detail(why)}: \`quorate storage show ${storage}\``,
  "storage-low": ({ storage, free, critical }) =>
    `${storage} 스토리지 도메인의 여유 공간이 ${free}입니다. ${critical} 미만이면 새로 할당할 수 없습니다. 디스크나 스냅샷을 삭제하거나 공간을 늘리십시오.`,
  "storage-volume-missing": ({ disk }) => `${disk} 디스크의 볼륨 파일이 없습니다. 파일이나 백업을 복원하십시오.`,
  "storage-unrecorded": ({ storage, why }) =>
    `${storage} 스토리지 도메인의 메타데이터가 최신 상태가 아니어서 도메인을 가져올 때 최근 변경 사항이 누락됩니다${detail(why)}.`,
  "storage-paths": ({ storage, host, active, expected }) =>
    `${host} 호스트가 ${storage} 스토리지 도메인의 경로 ${expected}개 중 ${active}개만 사용합니다. 그 호스트에서 multipathd가 실행 중인지 확인하십시오: \`multipath -ll\``,
  "storage-key-single-copy": ({ storage, why }) => `${storage} 스토리지 도메인의 키 사본이 없습니다${detail(why)}.`,
  "storage-key-missing": ({ storage }) =>
    `이 사이트에 ${storage} 스토리지 도메인의 키가 없습니다. 실행: \`quorate storage import-key ${storage} --key-file FILE\``,
  "storage-registration-failed": ({ storage, host, why }) =>
    `${host} 호스트가 ${storage} 스토리지 도메인에 키를 등록할 수 없습니다${detail(why)}. 확인: \`quorate storage reservations ${storage}\``,
  "storage-eviction-failed": ({ storage, host, why }) =>
    `${host} 호스트를 ${storage} 스토리지 도메인에서 축출할 수 없습니다${detail(why)}. 호스트가 꺼져 있다면 다음을 실행하십시오: \`quorate host fence ${host} --confirm-off\``,
  "storage-queueing": ({ storage, map }) =>
    `이 호스트에서 ${storage} 스토리지 도메인의 멀티패스 맵 ${map}이(가) I/O를 무기한 대기시키므로 장애 조치 후 디스크가 손상될 수 있습니다. /etc/multipath/conf.d에 \`no_path_retry 4\`를 설정하십시오`,
  "vm-waits-for-spm": ({ vm }) =>
    `${vm} 가상 머신은 SPM이 이전 호스트의 리스를 취소한 뒤에 시작됩니다. SPM을 복구하거나 펜싱하십시오: \`quorate storage spm\``,
  "jobs-wait-for-host": ({ host }) =>
    `스토리지 작업이 응답하지 않는 ${host} 호스트를 기다립니다. 호스트를 복구하거나, 전원이 꺼져 있으면 펜싱하십시오: \`quorate host fence ${host} --confirm-off\``,
  "image-refresh-fails": ({ image, why }) =>
    `${image} 이미지를 갱신할 수 없습니다${detail(why)}. 기존 버전은 그대로입니다: \`quorate image-source refresh ${image}\``,
  "disk-merge-fails": ({ disk, why }) => `${disk} 디스크의 레이어를 병합할 수 없습니다${detail(why)}. 15분마다 다시 시도합니다.`,
  "disk-split": ({ disk, domains }) =>
    `이동이 끝나지 않아 ${disk} 디스크의 레이어가 여러 스토리지 도메인(${domains})에 있습니다: \`quorate disk move ${disk} DOMAIN\``,
  "backups-overdue": ({ count, vms }) => `가상 머신 ${count}개가 복구 시점 목표를 지키지 못했습니다(${vms}): \`quorate backup status\``,
  "drills-failed": ({ count, vms }) => `가상 머신 ${count}개가 복원 훈련에 실패했습니다(${vms}): \`quorate backup status\``,
  "live-restores-stalled": ({ count, disks }) =>
    `라이브 복원이 진행되지 않아 디스크 ${count}개가 아직 백업에 의존합니다(${disks}): \`quorate backup status\``,
  "site-on-hold": () =>
    "사이트가 백업에서 복원되어 일정, 풀, 웹훅, 백업이 보류 중입니다. 스토리지가 복구되면 실행하십시오: `quorate site resume`",
  "site-backup-failed": ({ repository, why }) => `사이트를 ${repository} 저장소에 백업할 수 없습니다(${why}): \`quorate site backup\``,
  "claims-failed": ({ repository, why }) =>
    `${repository} 저장소의 장애 조치 클레임을 교환할 수 없어 장애 조치를 감지하지 못합니다(${why}): \`quorate standby list\``,
  "standbys-overdue": ({ count, vms }) =>
    `대기 가상 머신 ${count}개가 복구 시점 목표를 지키지 못했습니다(${vms}): \`quorate standby list\``,
  "repository-key-unconfirmed": ({ repository }) =>
    `${repository} 저장소의 복구 키가 확인되지 않았습니다. 키가 없으면 사이트가 손실된 뒤 백업을 복원할 수 없습니다. 백업 페이지에서 복구 시트를 보관한 뒤 키를 확인하십시오.`,
  "backups-damaged": ({ repository, count }) =>
    `${repository} 저장소에 손상된 백업이 ${count}개 있으며, 이를 삭제할 때까지 어떤 백업도 만료되지 않습니다: \`quorate backup list --repository ${repository}\``,
  "repository-maintenance-failed": ({ repository, why }) =>
    `${repository} 저장소의 유지 보수에 실패했습니다${detail(why)}. 원인을 해결한 뒤: \`quorate backup repository verify ${repository}\``,
  "repository-check-failed": ({ repository, why }) =>
    `${repository} 저장소에서 이 사이트의 백업을 점검하거나 만료시키지 못했습니다${detail(why)}. 원인을 해결하면 자동으로 다시 시도합니다.`,
  "object-backups-failed": ({ count, objects }) =>
    `템플릿 또는 디스크 ${count}개를 백업하지 못했습니다(${objects}): \`quorate backup status\``,
  "shareable-disks-overdue": ({ count, disks }) =>
    `공유 가능 디스크 ${count}개가 사용 중이어서 백업되지 않았고 복구 시점 목표를 넘겼습니다(${disks}). 가상 머신을 중지해 백업하거나 백업에서 제외하십시오: \`quorate disk set DISK --backup false\``,
  "backup-copy-failed": ({ repository, why }) =>
    `${repository} 저장소로 백업을 복사하지 못했습니다${detail(why)}. 원인을 해결한 뒤: \`quorate backup repository copy ${repository}\``,
  "vm-waits-for-job": ({ job }) => `디스크를 사용 중인 ${job}번 작업이 끝나면 시작합니다: \`quorate job wait ${job}\``,
};
