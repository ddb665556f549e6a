//! The value of `--smbios`: comma-separated `name=value` options.

use statemachine::state::Smbios;

/// The SMBIOS fields that were specified. An empty value restores the field's default.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SmbiosOptions(Vec<(String, String)>);

impl SmbiosOptions {
    /// Sets the specified fields, and keeps the others.
    pub(crate) fn apply(&self, smbios: &mut Smbios) {
        for (name, value) in &self.0 {
            set_smbios_field(smbios, name, value).expect("`parse_smbios` has validated the option");
        }
    }
}

/// `uuid=9f1c...,manufacturer=VMware,, Inc.,serial=`. As in QEMU, two commas stand for one comma in a value.
pub(crate) fn parse_smbios(text: &str) -> Result<SmbiosOptions, String> {
    let mut options: Vec<(String, String)> = Vec::new();
    // An argument cannot contain NUL, so NUL can stand for an escaped comma.
    for part in text.replace(",,", "\0").split(',').map(|part| part.replace('\0', ",")) {
        let not_an_option = || format!("{part:?} is not NAME=VALUE; write a comma in a value as two commas");
        let (name, value) = part.split_once('=').ok_or_else(not_an_option)?;
        set_smbios_field(&mut Smbios::default(), name, value)?;
        if options.iter().any(|(other, _)| other == name) {
            return Err(format!("{name:?} is specified twice"));
        }
        options.push((name.to_owned(), value.to_owned()));
    }
    Ok(SmbiosOptions(options))
}

fn set_smbios_field(smbios: &mut Smbios, name: &str, value: &str) -> Result<(), String> {
    let field = match name {
        "uuid" => {
            let uuid = (!value.is_empty()).then(|| value.parse()).transpose();
            smbios.uuid = uuid.map_err(|_| format!("invalid UUID {value:?}"))?;
            return Ok(());
        }
        "manufacturer" => &mut smbios.manufacturer,
        "product" => &mut smbios.product,
        "version" => &mut smbios.version,
        "serial" => &mut smbios.serial,
        "sku" => &mut smbios.sku,
        "family" => &mut smbios.family,
        _ => {
            return Err(format!(
                "unknown option {name:?}; use uuid, manufacturer, product, version, serial, sku or family"
            ));
        }
    };
    value.clone_into(field);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_change_only_their_fields() {
        let uuid = Some("00112233-4455-6677-8899-aabbccddeeff".parse().unwrap());
        let mut smbios = Smbios { uuid, sku: "old".to_owned(), family: "kept".to_owned(), ..Smbios::default() };
        parse_smbios("manufacturer=VMware,, Inc.,uuid=,sku=,serial=ds=nocloud").unwrap().apply(&mut smbios);
        let [manufacturer, serial, family] = ["VMware, Inc.", "ds=nocloud", "kept"].map(str::to_owned);
        assert_eq!(smbios, Smbios { manufacturer, serial, family, ..Smbios::default() });
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("manufacturer=VMware, Inc.", "two commas"),
            ("uuid=12", "invalid UUID"),
            ("asset=1", "unknown option"),
            ("sku=1,sku=2", "twice"),
        ] {
            let error = parse_smbios(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
