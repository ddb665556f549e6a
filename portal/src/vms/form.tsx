// Form fields that are bound to a draft. A rejection appears at its field, with buttons for the fixes that it suggests.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { type ComponentProps, type ReactNode, useEffect, useLayoutEffect, useRef, useState } from "react";
import { withPortalRemedies } from "../admin/errors.ts";
import { ApiError } from "../api.ts";
import { capitalize } from "../components/command.tsx";
import { Checkbox, Choice, Field } from "../components/field.tsx";
import { localizeProblem } from "../components/message.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { validationReason } from "../i18n/reason.ts";
import { site } from "../stream.ts";
import { toFormError, incrementName, errorSubject, suggestionsOf } from "./rejection.ts";
import { FieldSyntaxError } from "./syntax.ts";
import { MemoryField } from "./memory-field.tsx";

export interface QuickFix {
  text: string;
  apply: () => void;
}

interface Rejection {
  field: string | undefined;
  text: string;
  fixes: QuickFix[];
}

export interface Form<D> {
  draft: D;
  change: (changes: Partial<D>) => void;
  rejection: Rejection | null;
  /** Whether a field shows the rejection. Otherwise `FormError` does. */
  isErrorInline: boolean;
  setErrorInline: (isErrorInline: boolean) => void;
}

/** Maps the subjects of rejections (see `errorSubject`) to fields. */
export type FieldByErrorSubject = Readonly<Record<string, string>>;

export function useDraft<D extends object>(initial: D | (() => D)): [draft: D, change: (changes: Partial<D>) => void] {
  const [draft, setDraft] = useState(initial);
  return [draft, (changes) => setDraft((before) => ({ ...before, ...changes }))];
}

export function errorText(error: Error, catalog: Catalog, isErrorInline = false): string {
  if (error instanceof FieldSyntaxError) return catalog.vmForm.expected[error.expected];
  const displayError = toFormError(withPortalRemedies(error, catalog.admin));
  if (!(displayError instanceof ApiError)) return catalog.noResponse;
  // A validation error also names the field, which the label already shows.
  const reason = isErrorInline ? validationReason(displayError) : undefined;
  return reason === undefined ? localizeProblem(displayError.problem, displayError.code, catalog) : capitalize(catalog.reason(reason));
}

export function useForm<D extends object>(
  draft: D,
  change: Form<D>["change"],
  error: Error | null,
  fields: FieldByErrorSubject = {},
): Form<D> {
  const catalog = useCatalog();
  const [isErrorInline, setErrorInline] = useState(false);
  const form = { draft, change, isErrorInline, setErrorInline };
  if (!error) return { ...form, rejection: null };
  const field = error instanceof FieldSyntaxError ? error.field : fields[errorSubject(error)];
  const fix = (text: string, changes: object): QuickFix[] =>
    Object.keys(changes).every((key) => key in draft) ? [{ text, apply: () => change(changes) }] : [];
  const fixes = suggestionsOf(error).flatMap(([name, , changes]) => fix(catalog.vmForm.fixes[name], changes));
  if (error instanceof ApiError && error.code === "name-taken" && field === "name") {
    const usedNames = new Set(errorSubject(error) === "Vm name" ? [...site.value.vms.values()].map((vm) => vm.name) : []);
    let name = incrementName(error.problem.params?.name ?? "");
    while (usedNames.has(name)) name = incrementName(name);
    fixes.push(...fix(catalog.vmForm.use(name), { name }));
  }
  return { ...form, rejection: { field, text: errorText(error, catalog, isErrorInline), fixes } };
}

function QuickFixButtons({ fixes }: { fixes: readonly QuickFix[] }) {
  if (fixes.length === 0) return null;
  return (
    <p className="fixes">
      {fixes.map(({ text, apply }) => (
        <Button key={text} variant="secondary" size="sm" onClick={apply}>
          {text}
        </Button>
      ))}
    </p>
  );
}

function ErrorText({ text }: { text: string }) {
  return (
    <p className="refused" role="alert">
      {text}
    </p>
  );
}

/** Shows a rejection that belongs to no visible field. */
export function FormError<D>({ form: { rejection, isErrorInline } }: { form: Form<D> }) {
  if (!rejection || isErrorInline) return null;
  return (
    <div>
      <ErrorText text={rejection.text} />
      <QuickFixButtons fixes={rejection.fixes} />
    </div>
  );
}

interface SlotProps<D> {
  form: Form<D>;
  name: string;
  /** The control shows the error text itself. */
  rendersOwnError?: boolean;
  /** Offered with any rejection of this field. */
  fix?: QuickFix | undefined;
  children?: ReactNode;
}

/** Wraps a control, and shows the rejection of the field `name` below it. */
export function FieldSlot<D>({ form, name, rendersOwnError = false, fix, children }: SlotProps<D>) {
  const element = useRef<HTMLDivElement>(null);
  const { setErrorInline } = form;
  const rejection = form.rejection?.field === name ? form.rejection : null;
  const isRejected = rejection !== null;
  useLayoutEffect(() => {
    if (!isRejected) return undefined;
    element.current?.closest("details")?.setAttribute("open", "");
    setErrorInline(true);
    return () => setErrorInline(false);
  }, [isRejected, setErrorInline]);
  // A dialog disables its button, so the reason must be visible. A page scrolls only to the field that is being edited.
  useEffect(() => {
    const slot = element.current;
    if (isRejected && slot && (slot.closest(".dialog") ?? slot.contains(document.activeElement))) slot.scrollIntoView({ block: "nearest" });
  }, [isRejected]);
  return (
    <div ref={element} className="slot" {...(isRejected && { "data-rejected": true })}>
      {children}
      {rejection && !rendersOwnError && <ErrorText text={rejection.text} />}
      {rejection && <QuickFixButtons fixes={[...rejection.fixes, ...(fix ? [fix] : [])]} />}
    </div>
  );
}

type KeysOf<D, V> = { [K in keyof D]: D[K] extends V ? K : never }[keyof D] & string;
type UnboundProps<P> = Omit<P, "value" | "change">;

interface BoundProps<D, V> {
  form: Form<D>;
  name: KeysOf<D, V>;
}

function bind<D, V>(form: Form<D>, name: KeysOf<D, V>) {
  return { value: form.draft[name] as V, change: (value: V) => form.change({ [name]: value } as Partial<D>) };
}

export function FormText<D>({
  form,
  name,
  fix,
  ...props
}: BoundProps<D, string> & UnboundProps<ComponentProps<typeof Field>> & { fix?: QuickFix | undefined }) {
  return (
    <FieldSlot form={form} name={name} fix={fix} rendersOwnError>
      <Field {...props} {...bind<D, string>(form, name)} errorMessage={form.rejection?.field === name && form.rejection.text} />
    </FieldSlot>
  );
}

export function FormMemory<D>({ form, name, ...props }: BoundProps<D, string> & UnboundProps<ComponentProps<typeof Field>>) {
  return (
    <FieldSlot form={form} name={name} rendersOwnError>
      <MemoryField {...props} {...bind<D, string>(form, name)} errorMessage={form.rejection?.field === name && form.rejection.text} />
    </FieldSlot>
  );
}

export type Options = readonly (readonly [value: string, text: string])[];

export function Select<D>({ form, name, label, options }: BoundProps<D, string> & { label: string; options: Options }) {
  const bound = bind<D, string>(form, name);
  // A value that the list lacks must not appear as the first option.
  const choices = options.some(([value]) => value === bound.value) ? options : [[bound.value, bound.value] as const, ...options];
  return (
    <FieldSlot form={form} name={name}>
      <Choice label={label} options={choices} {...bound} />
    </FieldSlot>
  );
}

export function FormCheckbox<D>({ form, name, ...props }: BoundProps<D, boolean> & UnboundProps<ComponentProps<typeof Checkbox>>) {
  return (
    <FieldSlot form={form} name={name}>
      <Checkbox {...props} {...bind<D, boolean>(form, name)} />
    </FieldSlot>
  );
}

/** A site can have 20,000 disks or VMs. A filter finds those that are not listed. */
const OPTIONS_MAX = 100;

/** Like `Select`, for a list of any length. `fixedOptions` come first, and are never filtered. */
export function FilterableSelect<D>({
  fixedOptions,
  options,
  ...props
}: BoundProps<D, string> & { label: string; fixedOptions: Options; options: Options }) {
  const catalog = useCatalog();
  const [filter, setFilter] = useState("");
  const term = filter.trim().normalize("NFC").toLowerCase();
  const matching = options.filter(([, text]) => text.toLowerCase().includes(term));
  const visibleOptions = matching.slice(0, OPTIONS_MAX);
  const selected = options.filter((option) => option[0] === props.form.draft[props.name] && !visibleOptions.includes(option));
  return (
    <>
      {(options.length > OPTIONS_MAX || filter !== "") && (
        <Field
          label={catalog.vmForm.filter(props.label)}
          value={filter}
          change={setFilter}
          help={catalog.vmForm.listed(visibleOptions.length, matching.length)}
        />
      )}
      <Select {...props} options={[...fixedOptions, ...selected, ...visibleOptions]} />
    </>
  );
}

/** A collapsed group of fields. It opens when one of them is rejected. */
export function FieldGroup({ title, children }: { title: string; children: ReactNode }) {
  return (
    <details className="field-group">
      <summary>{title}</summary>
      <div>{children}</div>
    </details>
  );
}
