// Types for the parts of noVNC used here, since it ships none. See docs/API.md in its package.

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: HTMLElement, channel: WebSocket);
    /** The background around the framebuffer. */
    background: string;
    /** Scales the framebuffer to fit its container. */
    scaleViewport: boolean;
    /** Shows a dot cursor while the guest draws no cursor. */
    showDotCursor: boolean;
    /** Requests the container's size from the server, when this is set and whenever the size changes. */
    resizeSession: boolean;
    clipboardPasteFrom(text: string): void;
    disconnect(): void;
    focus(): void;
    sendCtrlAltDel(): void;
    /** Sends a key by its X11 keysym. Without `down`, the key is pressed and released. */
    sendKey(keysym: number, code?: string, down?: boolean): void;
  }
}
