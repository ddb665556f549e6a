// What the console's and the screen's own pages say. A text that Korean lacks does not compile.

import { type Language, settings } from "../settings.ts";

export interface Words {
  title: { console: (vm: string) => string; screen: (vm: string) => string };
  tools: string;
  connecting: string;
  connected: string;
  /** Connected, and the guest has said nothing yet. */
  silent: string;
  lost: string;
  /** Names of hosts follow. */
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
  fullScreen: string;
  type: string;
  textToType: string;
  typeIt: string;
  /** No key of a US keyboard writes these. */
  noKey: (letters: string) => string;
  /** For screen readers. */
  terminal: string;
  screen: string;
}

const en: Words = {
  title: { console: (vm) => `Console of ${vm}`, screen: (vm) => `Screen of ${vm}` },
  tools: "Tools",
  connecting: "Connecting…",
  connected: "Connected",
  silent: "Connected. Press Enter if nothing is shown.",
  lost: "Connection lost, trying again",
  elsewhere: "This page on other hosts:",
  toConsole: "Open its console",
  ended: "The guest has ended.",
  waits: "The VM waits for a host to start on. Its page says why.",
  start: "Start it",
  signedOut: "Nobody is signed in here.",
  signIn: "Sign in",
  mayOnlyLook: "You may only look. This needs the role operator.",
  noSuchVm: "There is no such VM.",
  copy: "Copy",
  copied: "Copied",
  nothingSelected: "Select some text first",
  smaller: "Smaller letters",
  larger: "Larger letters",
  readAloud: "Support for screen readers",
  ctrlAltDel: "Ctrl+Alt+Del",
  fit: "Fit to window",
  fullScreen: "Full screen",
  type: "Type text",
  textToType: "Text to type, by the keys of a US keyboard",
  typeIt: "Type it",
  noKey: (letters) => `Nothing was typed: a US keyboard has no key for ${letters}`,
  terminal: "Terminal. Ctrl+] leads out of it",
  screen: "Screen. Ctrl+] leads out of it",
};

const ko: Words = {
  title: { console: (vm) => `${vm} 콘솔`, screen: (vm) => `${vm} 화면` },
  tools: "도구",
  connecting: "연결하는 중…",
  connected: "연결됨",
  silent: "연결됨. 아무것도 보이지 않으면 Enter 키를 누르십시오.",
  lost: "연결이 끊겨 다시 연결하고 있습니다",
  elsewhere: "다른 호스트에서 이 페이지 열기:",
  toConsole: "콘솔 열기",
  ended: "게스트가 종료되었습니다.",
  waits: "가상 머신이 시작할 호스트를 기다리고 있습니다. 이유는 가상 머신 페이지에 있습니다.",
  start: "시작",
  signedOut: "로그인하지 않았거나 세션이 끝났습니다.",
  signIn: "로그인",
  mayOnlyLook: "보기 권한만 있습니다. 운영자 역할이 필요합니다.",
  noSuchVm: "없는 가상 머신입니다.",
  copy: "복사",
  copied: "복사됨",
  nothingSelected: "먼저 텍스트를 선택하십시오",
  smaller: "글자 작게",
  larger: "글자 크게",
  readAloud: "화면 읽기 프로그램 지원",
  ctrlAltDel: "Ctrl+Alt+Del",
  fit: "창에 맞추기",
  fullScreen: "전체 화면",
  type: "텍스트 입력",
  textToType: "입력할 텍스트 (미국 키보드의 키)",
  typeIt: "입력",
  noKey: (letters) => `입력하지 않았습니다. 미국 키보드에 없는 문자: ${letters}`,
  terminal: "터미널. Ctrl+] 키로 나갑니다",
  screen: "화면. Ctrl+] 키로 나갑니다",
};

const catalogues: Record<Language, Words> = { en, ko };

export const words = catalogues[settings.value.language];
