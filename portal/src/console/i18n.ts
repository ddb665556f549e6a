// Message catalog for the console pages. A missing Korean text is a compile error.

import { type Language, settings } from "../settings.ts";
import { type ActionCatalog, actionsInEnglish } from "../i18n/actions-en.ts";
import { actionsInKorean } from "../i18n/actions-ko.ts";

export interface Catalog {
  title: { console: (vm: string) => string; screen: (vm: string) => string };
  actions: ActionCatalog;
  tools: string;
  power: string;
  sendKey: string;
  noDrive: string;
  noMedium: string;
  noResponse: string;
  connecting: string;
  connected: string;
  /** Connected, but the guest has produced no output yet. */
  silent: string;
  lost: string;
  releaseHint: string;
  /** Followed by host names. */
  elsewhere: string;
  toConsole: string;
  ended: string;
  waits: string;
  start: string;
  signedOut: string;
  signIn: string;
  mayOnlyLook: string;
  noSuchVm: string;
  copy: string;
  copied: string;
  nothingSelected: string;
  smaller: string;
  larger: string;
  readAloud: string;
  ctrlAltDel: string;
  fit: string;
  resize: string;
  resizeHelp: string;
  clipboard: {
    title: string;
    toGuest: string;
    fromGuest: string;
    send: string;
    sent: string;
    received: string;
    needsAgent: string;
    off: string;
    disconnected: string;
    denied: string;
    tooLong: (kib: number) => string;
  };
  fullScreen: string;
  type: string;
  textToType: string;
  typeIt: string;
  /** These characters cannot be typed on a US keyboard. */
  noKey: (letters: string) => string;
  /** For screen readers. */
  terminal: string;
  screen: string;
}

const en: Catalog = {
  title: { console: (vm) => `Serial console of ${vm}`, screen: (vm) => `Console of ${vm}` },
  actions: actionsInEnglish,
  tools: "Tools",
  power: "Power",
  sendKey: "Send key",
  noDrive: "This VM has no CD-ROM drive. Add one on its Hardware tab, then reboot the VM.",
  noMedium: "None (eject)",
  noResponse: "The host did not respond. Try again.",
  connecting: "Connecting…",
  connected: "Connected",
  silent: "Connected. Press Enter if nothing is shown.",
  lost: "Connection lost. Reconnecting…",
  elsewhere: "Open this page on another host:",
  toConsole: "Open serial console",
  ended: "The VM is not running.",
  waits: "The VM is waiting for a host. See the VM’s page for the reason.",
  start: "Start",
  signedOut: "You are not signed in.",
  signIn: "Sign in",
  mayOnlyLook: "Permission denied. Console access requires the operator role.",
  noSuchVm: "VM not found.",
  copy: "Copy",
  copied: "Copied",
  nothingSelected: "No text selected",
  smaller: "Decrease font size",
  larger: "Increase font size",
  readAloud: "Screen reader mode",
  ctrlAltDel: "Ctrl+Alt+Del",
  fit: "Fit to window",
  resize: "Resize guest",
  resizeHelp: "Offers this window’s size to the guest. Without spice-vdagent, it applies at the guest’s next boot.",
  clipboard: {
    title: "Clipboard",
    toGuest: "Text for the guest",
    fromGuest: "Text from the guest",
    send: "Send to guest",
    sent: "Sent. Paste it in the guest, which must run spice-vdagent.",
    received: "The guest copied new text.",
    needsAgent: "The guest must run spice-vdagent.",
    off: "Clipboard sharing is off. Run quorate vm set with --clipboard and reboot the VM, or use Type text.",
    disconnected: "Text not sent: the console is disconnected.",
    denied: "The browser denied access to the clipboard. Select the text and copy it.",
    tooLong: (kib) => `Text not sent: it exceeds ${kib} KiB.`,
  },
  fullScreen: "Full screen",
  type: "Type text",
  textToType: "Text to type (US keyboard layout)",
  typeIt: "Send",
  noKey: (letters) => `Text not sent: the US keyboard layout has no key for ${letters}`,
  releaseHint: "Ctrl+] releases the keyboard",
  terminal: "Serial console. Press Ctrl+] to release the keyboard",
  screen: "Console. Press Ctrl+] to release the keyboard",
};

const ko: Catalog = {
  title: { console: (vm) => `${vm} 직렬 콘솔`, screen: (vm) => `${vm} 콘솔` },
  actions: actionsInKorean,
  tools: "도구",
  power: "전원",
  sendKey: "키 보내기",
  noDrive: "이 가상 머신에는 CD-ROM 드라이브가 없습니다. 하드웨어 탭에서 추가한 후 재부팅하십시오.",
  noMedium: "없음(꺼내기)",
  noResponse: "호스트가 응답하지 않습니다. 다시 시도하십시오.",
  connecting: "연결하는 중…",
  connected: "연결됨",
  silent: "연결됨. 아무것도 보이지 않으면 Enter 키를 누르십시오.",
  lost: "연결이 끊어졌습니다. 다시 연결하는 중…",
  elsewhere: "다른 호스트에서 이 페이지 열기:",
  toConsole: "직렬 콘솔 열기",
  ended: "가상 머신이 실행 중이 아닙니다.",
  waits: "가상 머신이 호스트를 기다리고 있습니다. 원인은 가상 머신 페이지에서 확인하십시오.",
  start: "시작",
  signedOut: "로그인되어 있지 않습니다.",
  signIn: "로그인",
  mayOnlyLook: "권한이 없습니다. 콘솔을 사용하려면 운영자 역할이 필요합니다.",
  noSuchVm: "가상 머신을 찾을 수 없습니다.",
  copy: "복사",
  copied: "복사됨",
  nothingSelected: "선택한 텍스트 없음",
  smaller: "글꼴 축소",
  larger: "글꼴 확대",
  readAloud: "스크린 리더 모드",
  ctrlAltDel: "Ctrl+Alt+Del",
  fit: "창에 맞추기",
  resize: "게스트 해상도 조정",
  resizeHelp: "이 창의 크기를 게스트에 전달합니다. spice-vdagent가 없으면 게스트를 다음에 부팅할 때 적용됩니다.",
  clipboard: {
    title: "클립보드",
    toGuest: "게스트로 보낼 텍스트",
    fromGuest: "게스트에서 받은 텍스트",
    send: "게스트로 전송",
    sent: "전송했습니다. spice-vdagent가 실행 중인 게스트에서 붙여넣으십시오.",
    received: "게스트에서 새 텍스트를 복사했습니다.",
    needsAgent: "게스트에서 spice-vdagent가 실행 중이어야 합니다.",
    off: "클립보드 공유가 꺼져 있습니다. quorate vm set 명령에 --clipboard 옵션을 지정한 후 재부팅하거나 텍스트 입력을 사용하십시오.",
    disconnected: "전송하지 않았습니다. 콘솔 연결이 끊어졌습니다.",
    denied: "브라우저가 클립보드 접근을 거부했습니다. 텍스트를 선택하여 복사하십시오.",
    tooLong: (kib) => `전송하지 않았습니다. 텍스트가 ${kib} KiB를 초과합니다.`,
  },
  fullScreen: "전체 화면",
  type: "텍스트 입력",
  textToType: "입력할 텍스트(US 키보드 레이아웃)",
  typeIt: "전송",
  noKey: (letters) => `전송하지 않았습니다. US 키보드 레이아웃에 없는 문자: ${letters}`,
  releaseHint: "Ctrl+]: 키보드 해제",
  terminal: "직렬 콘솔. Ctrl+] 키를 누르면 키보드가 해제됩니다",
  screen: "콘솔. Ctrl+] 키를 누르면 키보드가 해제됩니다",
};

const catalogs: Record<Language, Catalog> = { en, ko };

export const catalog = catalogs[settings.value.language];
