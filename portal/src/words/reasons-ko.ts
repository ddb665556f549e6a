// Why something is not possible, as the cluster's rules and hosts say it. What is not here stays English: texts of guests, storage and operating systems.

const REASONS: readonly (readonly [RegExp, string])[] = [
  // Of a host that could not take a VM. Longer sentences come before those within them.
  [/\bthe cluster is in maintenance and starts highly available VMs only\b/g, "클러스터가 유지 보수 중이라 고가용성 가상 머신만 시작"],
  [/\bit is a witness, but only a learner now: it does not vote, and runs no guests/g, "감시 호스트이지만 지금은 투표하지 않습니다"],
  [/\bit is a witness: it votes, and runs no guests/g, "감시 호스트입니다. 투표만 하고 게스트는 실행하지 않습니다"],
  [/\bis a witness\b/g, "감시 호스트"],
  [/\bshuts down\b/g, "종료 중"],
  [/\bin maintenance\b/g, "유지 보수 중"],
  [/\bhas not reported yet\b/g, "아직 보고 없음"],
  [/\bits host (\S+) does not answer\b/g, "$1 호스트가 응답하지 않습니다"],
  [/\bdoes not answer\b/g, "응답 없음"],
  [/\bthe guest is there\b/g, "이미 실행 중인 곳"],
  [/\bit has no label (\S+)/g, "$1 레이블 없음"],
  [/\bits processor cannot be (\S+)/g, "프로세서가 $1 모델을 지원하지 않음"],
  [/(\d+) vCPUs wanted, (\d+) CPU threads there/g, "vCPU $1개 필요, CPU 스레드 $2개"],
  [/(\d+) vCPUs wanted, (\d+) of (\d+) free/g, "vCPU $1개 필요, $3개 중 $2개 남음"],
  [/(\d+) MiB wanted, (\d+) of (\d+) MiB free/g, "$1 MiB 필요, $3 MiB 중 $2 MiB 남음"],
  [/\band (\d+) hosts? more\b/g, "외 호스트 $1대"],
  [/\bits cluster has no host\b/g, "클러스터에 호스트가 없습니다"],
  [/\bcannot be opened on this host\b/g, "이 호스트에서 열 수 없음"],
  [/("[^"]*") is not an absolute path without \. and \.\. in it/g, "$1: /로 시작하고 . 또는 ..가 없는 경로를 입력하십시오"],
  // Of storage.
  [/\bstorage domain (\S+) is not imported/g, "$1 스토리지 도메인을 가져오지 않음"],
  [/\bstorage domain (\S+) is local to another host/g, "$1 스토리지 도메인은 다른 호스트 전용"],
  [/\bit does not reach storage domain ([^\s:]+)/g, "$1 스토리지 도메인에 접근할 수 없음"],
  [/\bvm (\S+) has it\b/g, "$1 가상 머신이 쓰고 있습니다"],
  // Of what the loss of a host would mean.
  [
    /\bwhen it is lost, (.+) switches it off, and its highly available guests start elsewhere/g,
    "$1 장치가 전원을 끄고, 고가용성 가상 머신은 다른 호스트에서 시작합니다",
  ],
  [
    /\bwhen it is lost, its highly available guests start elsewhere within half a minute/g,
    "고가용성 가상 머신은 30초 안에 다른 호스트에서 시작합니다",
  ],
  [
    /\bthere is no failover for (.+), because release class `storage` is not implemented/g,
    "storage 해제 방식은 구현되지 않아 다음은 자동으로 복구되지 않습니다: $1",
  ],
  [/\bwhen it is lost, no guest restarts elsewhere/g, "어떤 게스트도 다른 호스트에서 다시 시작되지 않습니다"],
  [/\bno other host of the cluster is up and takes guests/g, "클러스터에 게스트를 받을 다른 호스트가 없습니다"],
  [/\bthe site has no quorum without host ([\w.-]+)/g, "$1 호스트가 없으면 정족수가 부족합니다"],
  [
    /\bHA is not active for the running guest yet; if this persists, finish any upgrade, then migrate or restart the VM/g,
    "실행 중인 게스트에 고가용성이 아직 적용되지 않았습니다. 이 상태가 계속되면 업그레이드를 마친 뒤 가상 머신을 마이그레이션하거나 껐다 켜십시오",
  ],
  [/\bhost (\S+) cannot be fenced/g, "$1 호스트를 펜싱할 수 없습니다"],
  [/; not protected: /g, "; 보호되지 않음: "],
  [/; not verified: /g, "; 검증되지 않은 장치: "],
  [/; (\S+) passed its last test/g, "; $1 장치: 마지막 테스트 통과"],
  [/; (\S+) failed its last test/g, "; $1 장치: 마지막 테스트 실패"],
  [/; (\S+) failed a test by reporting the running host as off/g, "; $1 장치: 실행 중인 호스트를 꺼짐으로 보고하여 테스트 실패"],
  [/; (\S+) has not passed a test yet/g, "; $1 장치: 아직 테스트를 통과하지 않음"],
  [/\bwhen it is lost, its guests wait for a person's word/g, "가상 머신은 관리자의 확인을 기다립니다"],
  [/\bits watchdog is suspended since fencing was disarmed/g, "격리를 끈 뒤로 워치독이 일시 중지되어 있습니다"],
  [
    /\bhost (\S+) has not resumed its watchdog yet, which takes 12 s after/g,
    "$1 호스트의 워치독이 아직 재개되지 않았습니다. 다음 명령 뒤 12초가 걸립니다:",
  ],
  [/\bit has no watchdog that would reset it/g, "호스트를 재시작할 워치독이 없습니다"],
  [/\bits clock may stand still while it does not run, as that of a virtual machine/g, "가상 머신처럼 멈춘 동안 시계도 멈출 수 있습니다"],
  // Of who asks.
  [/\bit needs the role (\w+) on the VM/g, "가상 머신에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the cluster/g, "클러스터에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the storage domain/g, "스토리지 도메인에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the template/g, "템플릿에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the pool/g, "풀에 대한 $1 역할이 필요합니다"],
  [/\bit needs the role (\w+) on the site/g, "사이트에 대한 $1 역할이 필요합니다"],
  [/\bthey have no role here; an administrator gives one/g, "역할이 없습니다. 관리자가 부여할 수 있습니다"],
  [/\bthey are disabled; (`.+`) ends that/g, "사용이 중지된 계정입니다. 해제하려면: $1"],
  // Of the state that a VM is in.
  [/\bonly a running VM can be [^;]+/g, "실행 중인 가상 머신만 할 수 있습니다"],
  [/\bit runs, or may run; stop it first/g, "실행 중이거나 실행 중일 수 있습니다. 먼저 멈추십시오"],
  [/\bit is powering down; start it when it is down/g, "종료 중입니다. 꺼진 뒤에 시작하십시오"],
  [/\bit is powering down; change its devices when it is down/g, "종료 중입니다. 꺼진 뒤에 장치를 바꾸십시오"],
  [
    /\bits permit cannot change to this release class; stop and start the VM/g,
    "실행 중에는 이 해제 방식으로 바꿀 수 없습니다. VM을 중지한 뒤 다시 시작하십시오",
  ],
  [
    /\bits release class cannot change during a migration, suspend or resume/g,
    "마이그레이션, 절전 또는 재개 중에는 해제 방식을 바꿀 수 없습니다",
  ],
  [/\bits release class cannot change until its host responds again/g, "호스트가 다시 응답할 때까지 해제 방식을 바꿀 수 없습니다"],
  [/\bit is suspended on (\S+), and resumes only there/g, "$1 호스트에 절전 상태로 있으며, 그곳에서만 다시 시작합니다"],
  [/\bit is suspended\b/g, "절전 상태입니다"],
  [/\bit is being suspended; wait until that is done/g, "절전으로 들어가는 중입니다. 끝날 때까지 기다리십시오"],
  [/\bit is resuming; (?:wait until|suspend it when) it is up/g, "절전에서 돌아오는 중입니다. 가동될 때까지 기다리십시오"],
  [
    /\bit is not up; a guest that stands still, or boots, cannot be suspended/g,
    "가동 중이 아닙니다. 멈춰 있거나 부팅 중인 게스트는 절전할 수 없습니다",
  ],
  [/\bit is on its way (?:to another host|already); wait, or /g, "다른 호스트로 이동 중입니다. 기다리거나 취소하십시오: "],
  [/\bit is not on its way, or has arrived already/g, "이동 중이 아니거나 이미 도착했습니다"],
  [/\bit is neither up nor paused by its user; a guest that an error holds stays where it is/g, "오류로 멈춘 게스트는 이동하지 않습니다"],
  [/\ba device is on its way\b/g, "장치가 연결 중입니다"],
  // Of the state that a host is in.
  [
    /\bit is the only host of the site; stop hostd and wipe its state instead/g,
    "사이트의 유일한 호스트입니다. 대신 hostd를 멈추고 상태를 지우십시오",
  ],
  [/\bput it into maintenance first/g, "먼저 유지 보수로 전환하십시오"],
  [/\bit answers, so it is not off; to empty it/g, "응답하므로 꺼져 있지 않습니다. 비우려면"],
  [/\bit is silent since a moment ago only; ask again in ten seconds/g, "조금 전부터 응답이 없습니다. 10초 뒤에 다시 시도하십시오"],
  [/\bit has never spoken, so nothing runs there/g, "한 번도 연결된 적이 없어 실행 중인 것이 없습니다"],
];

export function reasonInKorean(why: string): string {
  return REASONS.reduce((text, [english, korean]) => text.replace(english, korean), why);
}
