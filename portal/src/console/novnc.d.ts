// What these pages use of noVNC, which has no types of its own: docs/API.md of its package.

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: HTMLElement, channel: WebSocket);
    /** Colours around the picture. */
    background: string;
    /** Makes the picture as large as its place. */
    scaleViewport: boolean;
    /** Shows where the pointer is while the guest draws none. */
    showDotCursor: boolean;
    disconnect(): void;
    focus(): void;
    sendCtrlAltDel(): void;
    /** By what the key writes, as the X Window System numbers it. Without `down` it is pressed and released. */
    sendKey(keysym: number, code?: string, down?: boolean): void;
  }
}
