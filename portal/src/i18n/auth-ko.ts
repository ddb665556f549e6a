// Two-factor authentication and the site certificate, in Korean.

import type { certificateInEnglish, twoFactorInEnglish } from "./auth-en.ts";

export const twoFactorInKorean: typeof twoFactorInEnglish = {
  title: "2단계 인증",
  badge: "2FA",
  code: "인증 코드",
  codeHelp: "인증 앱의 코드 또는 복구 코드입니다.",
  scan: "인증 앱으로 QR 코드를 스캔하거나 앱에 비밀 키를 입력하십시오. 이후 로그인할 때마다 앱의 코드가 필요합니다.",
  qrCode: "인증 앱용 QR 코드",
  secret: "비밀 키",
  firstCodeHelp: "앱에 지금 표시된 숫자 6자리입니다.",
  enable: "활성화",
  endsSessions: "다른 세션은 종료됩니다.",
  isEnabled: (left) => `2단계 인증이 활성화되어 있습니다. 남은 복구 코드: ${left}개.`,
  action: "작업",
  replaceCodes: "복구 코드 교체",
  disable: "비활성화",
  disabled: "2단계 인증 비활성화",
  recoveryCodes: "복구 코드",
  keepCodes: "다시 표시되지 않으므로 안전한 곳에 보관하십시오. 각 코드는 앱의 코드 대신 한 번 쓸 수 있습니다.",
  download: "다운로드",
  done: "완료",
  reset: "초기화",
  resetOf: (user) => `${user} 2단계 인증 초기화`,
  resetHelp: "사용자의 세션이 종료되고 암호만으로 로그인할 수 있게 됩니다. 먼저 요청한 사람이 본인인지 확인하십시오.",
};

export const certificateInKorean: typeof certificateInEnglish = {
  title: "포털 인증서",
  none: "호스트는 사이트 CA가 IP 주소에 발급한 인증서를 사용합니다. DNS 이름을 쓰려면 그 이름의 인증서를 업로드하십시오.",
  upload: "인증서 업로드",
  replace: "인증서 교체",
  delete: "인증서 삭제",
  names: "DNS 이름",
  issuer: "발급자",
  validFrom: "유효 시작",
  expires: "만료",
  fingerprint: "SHA-256",
  help: "모든 호스트가 재시작 없이 해당 DNS 이름에 이 인증서를 사용합니다. IP 주소에는 사이트 CA의 인증서를 계속 사용합니다.",
  certificateFile: "인증서 파일",
  certificateHelp: "PEM 형식이며 서버 인증서 뒤에 중간 CA가 옵니다.",
  keyFile: "개인 키 파일",
  keyHelp: "암호가 없는 PEM 형식입니다. 인증서 파일에 키가 들어 있으면 필요 없습니다.",
  tooLarge: "인증서나 키로 보기에는 파일이 너무 큽니다.",
  unreadable: "파일을 읽을 수 없습니다. 다시 선택하십시오.",
  deleteWarning: (names) => `브라우저와 API 클라이언트가 ${names}에 연결할 수 없게 됩니다. 호스트의 IP 주소는 계속 쓸 수 있습니다.`,
};
