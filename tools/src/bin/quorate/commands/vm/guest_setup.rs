//! Reads the guest's secrets, and adds them to a request with its search domains and sysprep settings.

use std::io::IsTerminal;
use std::path::PathBuf;

use hostd_api::secret::SecretText;
use hostd_api::spec::VmSpecBody;

use super::args::guest_setup::GuestSetupArgs;
use crate::exit::Failure;
use crate::password;

pub(crate) fn apply(args: &GuestSetupArgs, spec: &mut VmSpecBody) -> Result<(), Failure> {
    let files = [&args.password_file, &args.product_key_file, &args.domain_password_file];
    if files.iter().filter(|path| path.as_ref().is_some_and(|path| path.as_os_str() == "-")).count() > 1 {
        return Err(Failure::Usage("only one option can read standard input; use files for the others".to_owned()));
    }
    read_secret(&args.password_file, &mut spec.password)?;
    if let Some(path) = &args.product_key_file {
        spec.product_key = Some(password::read_trimmed(path)?);
    }
    read_secret(&args.domain_password_file, &mut spec.domain_password)?;
    if args.password {
        if !std::io::stdin().is_terminal() {
            return Err(Failure::Usage("the prompt needs a terminal; use --password-file -".to_owned()));
        }
        spec.password = Some(password::prompt_new()?);
    }
    if !args.dns_search.is_empty() {
        spec.dns_search = Some(args.dns_search.iter().filter(|name| !name.is_empty()).cloned().collect());
    }
    for (name, value) in &args.sysprep {
        let settings = spec.sysprep.get_or_insert_default().values_mut();
        settings
            .into_iter()
            .filter(|(setting_name, _)| *setting_name == name.as_str())
            .for_each(|(_, it)| it.clone_from(value));
    }
    // Empty settings would remove the secrets too.
    if let Some(settings) = spec.sysprep.as_mut().filter(|it| !args.sysprep.is_empty() && !it.is_set()) {
        statemachine::state::Sysprep::ANY_NAME.clone_into(&mut settings.computer_name);
    }
    Ok(())
}

fn read_secret(path: &Option<PathBuf>, secret: &mut Option<SecretText>) -> Result<(), Failure> {
    if let Some(path) = path {
        *secret = Some(password::read(path)?);
    }
    Ok(())
}
