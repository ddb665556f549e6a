//! Uploads a VMDK image, which makes hostd run `qemu-img` on a kernel without Landlock.

use anyhow::Result;

use super::{ADMIN_HOST, shell};
use crate::scenario::stage::ScenarioContext;

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    shell(stage, ADMIN_HOST, "mkdir /srv/uploads; quorate storage create uploads --path /srv/uploads").await?;
    shell(stage, ADMIN_HOST, "quorate disk upload /srv/lab/upload.vmdk --name converted --storage uploads").await?;
    shell(stage, ADMIN_HOST, "qemu-img compare -U -f raw /srv/lab/upload.raw $(quorate disk paths converted)").await?;
    Ok(())
}
