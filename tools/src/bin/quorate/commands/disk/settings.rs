//! The options of `disk set` and the lines of `disk show` that follow from the table of a disk's settings.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use serde_json::{Map, Value, json};
use statemachine::settings::{DiskSettings, DiskSettingsPatch, SettingInfo};

use crate::output::{Table, or_dash, yes_no};

#[derive(Debug, Clone)]
pub(crate) struct SettingFlags(pub(super) DiskSettingsPatch);

fn is_switch(setting: &SettingInfo) -> bool {
    json!(DiskSettings::default())[setting.key].is_boolean()
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(DiskSettings::INFO.iter().map(|setting| {
            let flag = Arg::new(setting.key).long(setting.flag).help(setting.help.trim()).conflicts_with("backup");
            if is_switch(setting) { flag.value_parser(value_parser!(bool)) } else { flag.value_name("TEXT") }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, clap::Error> {
        let value = |setting: &SettingInfo| match is_switch(setting) {
            true => json!(matches.get_one::<bool>(setting.key)),
            false => json!(matches.get_one::<String>(setting.key)),
        };
        let patch: Map<_, _> = DiskSettings::INFO.iter().map(|it| (it.key.to_owned(), value(it))).collect();
        serde_json::from_value(patch.into())
            .map(SettingFlags)
            .map_err(|it| clap::Error::raw(ErrorKind::InvalidValue, it))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        SettingFlags::from_arg_matches(matches).map(|flags| *self = flags)
    }
}

pub(super) fn add_fields(table: &mut Table, settings: &DiskSettings) {
    let values = json!(settings);
    for setting in DiskSettings::INFO {
        let value = match &values[setting.key] {
            Value::Bool(is_on) => yes_no(*is_on).to_string(),
            text => or_dash(text.as_str().filter(|text| !text.is_empty())),
        };
        table.field(&setting.flag.replace('-', " "), value);
    }
}
