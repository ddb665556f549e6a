//! The entry point of the API.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{ZERO_ID, users, vm};
use crate::call::Call;
use crate::collection::COLLECTIONS;
use crate::site::if_visible;
use crate::wire::{reference, time};
use crate::{ROOT, Result, Site};

pub(crate) async fn describe(site: &Arc<Site>) -> Result<Value> {
    let call = Call::new(site, "vms", Arc::default())?;
    let top_level_paths = COLLECTIONS.iter().map(|it| &it.path).filter(|path| !path.contains('/'));
    let links = top_level_paths.flat_map(|path| {
        let search = json!({"href": format!("{ROOT}/{path}?search={{query}}"), "rel": format!("{path}/search")});
        [json!({"href": format!("{ROOT}/{path}"), "rel": path}), search]
    });
    let links: Vec<_> = links.collect();
    let (active, total) = (vm::search_ids(site, "status=up").await?.len(), vm::search_ids(site, "").await?.len());
    let mut summary = json!({"vms": {"active": active, "total": total}});
    for (name, status) in [("hosts", "up"), ("storage_domains", "active"), ("users", "enabled")] {
        if let Some(objects) = if_visible(call.items_by_id(&name.replace('_', "")).await)? {
            let active = objects.values().filter(|it| it["status"] == status || it["_status"] == status).count();
            summary[name] = json!({"active": active, "total": objects.len()});
        }
    }
    let user = reference("users", users::user_id(site.read::<Value>("session").await?["name"].as_str().unwrap_or("")));
    Ok(json!({
        "link": links,
        // Clients choose their requests by this version.
        "product_info": {
            "name": "Quorate", "vendor": "Quorate", "instance_id": site.environment.site,
            "version": {"major": 4, "minor": 5, "build": 0, "revision": 0, "full_version": "4.5.0.0"},
        },
        "special_objects": {"blank_template": reference("templates", ZERO_ID), "root_tag": reference("tags", ZERO_ID)},
        "summary": summary, "time": time(site.environment.now), "authenticated_user": user, "effective_user": user,
    }))
}
