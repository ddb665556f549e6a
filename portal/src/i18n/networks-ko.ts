// Networks, in Korean.

import type { networksInEnglish } from "./networks-en.ts";

export const networksInKorean: typeof networksInEnglish = {
  title: "네트워크",
  network: "네트워크",
  search: "이름, 서브넷",
  noNetworks: "네트워크가 없습니다",
  firstNetwork:
    "네트워크는 모든 호스트의 가상 머신을 연결하고 DHCP, DNS, 아웃바운드 NAT를 제공합니다. 새 가상 머신은 “default” 네트워크를 사용합니다. 생성하려면 실행하십시오:",
  notFound: "네트워크를 찾을 수 없습니다.",
  list: "네트워크 목록",
  show: "세부 정보 보기",
  create: "네트워크 생성",
  connectVm: "가상 머신 연결",
  delete: "삭제",
  deleteWarning: "모든 호스트에서 네트워크가 삭제됩니다. 먼저 모든 가상 머신에서 이 네트워크의 NIC를 제거하십시오.",
  editLimits:
    "서브넷은 주소가 할당된 NIC가 없을 때만 변경할 수 있습니다. MTU와 암호화는 이 네트워크에서 실행 중이거나 일시 중단된 게스트가 없을 때만 변경할 수 있습니다.",
  subnet: "서브넷",
  gateway: "게이트웨이",
  domain: "DNS 도메인",
  mtu: "MTU",
  nat: "아웃바운드 NAT",
  encryption: "암호화",
  encrypted: "암호화됨",
  unencrypted: "암호화 안 됨",
  on: "사용",
  off: "사용 안 함",
  automatic: "자동",
  allow: "허용 대상",
  allowHelp:
    "기본적으로 게스트는 호스트, 스토리지 서버, 펜스 장치에 접근할 수 없습니다. 예외로 허용할 CIDR을 쉼표로 구분하여 입력하십시오.",
  usage: "주소 사용량",
  addressesUsed: (used, all) => `주소 ${all}개 중 ${used}개`,
  addresses: "주소",
  searchAddresses: "가상 머신, IP 주소, MAC 주소, 호스트",
  noAddresses: "이 네트워크에서 주소가 할당된 NIC가 없습니다.",
  ip: "IP 주소",
  dnsName: "DNS 이름",
  hostBridge: "호스트 브리지",
  pinned: "고정 주소",
  ssh: "SSH로 접속",
};
