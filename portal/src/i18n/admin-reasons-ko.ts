// Korean translations of the reasons for which hosts reject the requests of the administration forms.

export const ADMIN_REASONS: readonly (readonly [RegExp, string])[] = [
  // Fence devices and power.
  [/\ba host can have at most (\d+) fence devices/g, "펜스 장치는 호스트당 최대 $1개입니다"],
  [/\bmust be the name of a fence agent, such as (\S+)/g, "$1 같은 펜스 에이전트 이름이어야 합니다"],
  [
    /(\S+) does not power a host off, so its guests could keep running; use a power fence agent/g,
    "$1 에이전트는 호스트의 전원을 끄지 않아 게스트가 계속 실행될 수 있습니다. 전원 펜스 에이전트를 사용하십시오",
  ],
  [
    /\bit has the address and plug of device (\S+) of host (\S+), and would power that host off; correct the address or plug, or delete the other device first/g,
    "$2 호스트의 $1 장치와 주소 및 플러그가 같아 그 호스트의 전원을 끄게 됩니다. 주소나 플러그를 수정하거나 그 장치를 먼저 삭제하십시오",
  ],
  [/\bit has no fence device; add one$/g, "펜스 장치가 없습니다. 먼저 추가하십시오"],
  [/\bit is responding and has (\d+) guests?;/g, "호스트가 응답 중이며 게스트 $1개가 있습니다."],
  [/\bno other host is up to act as a proxy for its fence device/g, "펜스 장치를 대신 제어할 다른 호스트가 없습니다"],
  // Upgrades.
  [/\bit is being upgraded; wait for the upgrade to finish/g, "업그레이드 중입니다. 끝날 때까지 기다리십시오"],
  [/\bit is queued in a site upgrade;/g, "사이트 업그레이드 대기 중입니다."],
  [/\bit is not responding; omit it, or bring it back online first/g, "응답하지 않습니다. 제외하거나 먼저 복구하십시오"],
  // Affinity groups and pools.
  [/\bthe group has no rule; specify a VM policy or a host policy/g, "규칙이 없습니다. 가상 머신 규칙이나 호스트 규칙을 선택하십시오"],
  [/^(\S+) is on another host$/g, "$1 가상 머신이 다른 호스트에 있음"],
  [/^(\S+) is on the same host$/g, "$1 가상 머신이 같은 호스트에 있음"],
  [/^the host is not in the group$/g, "그룹에 없는 호스트"],
  [/^the host is in the group$/g, "그룹에 속한 호스트"],
  [
    /\ba pool can have at most (\d+) VMs, and cannot prestart more than its size/g,
    "풀의 가상 머신은 최대 $1개이며 사전 시작 수는 가상 머신 수를 넘을 수 없습니다",
  ],
  [/\ball its VMs are taken;/g, "모든 가상 머신이 할당되었습니다."],
  [
    /\bmaking it stateless would discard the data of its VMs; create another pool/g,
    "상태 비저장으로 바꾸면 가상 머신의 데이터가 손실됩니다. 다른 풀을 생성하십시오",
  ],
  // Storage domains.
  [/\bit is attached;/g, "사이트에 연결되어 있습니다."],
  [/\bmust have the form SERVER:\/PATH/g, "SERVER:/PATH 형식이어야 합니다"],
  [/\bit already uses that location/g, "이미 이 위치를 사용합니다"],
];
