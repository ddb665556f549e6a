//! Image sources. No host downloads anything here, so a refresh finds no new version.

use super::generators;

generators! { draw;
    "Storage.ImageSourceCreate" Infrastructure 2 => {
        "name": draw.random_name("image"),
        "url": {"shown": "https://images.invalid/image", "sealed": "sealed"},
        "domain": draw.domain()?,
        "schedule": {"every_minutes": 60, "keep": 2},
    };
    "Storage.ImageSourceChange" Infrastructure 1 => {
        "name": draw.pick_name(&draw.state.image_sources)?,
        "change": {"remove_checksum_url": false, "keep": 1 + draw.next_below(4)},
    };
    "Storage.ImageSourceRemove" Infrastructure 1 => {"name": draw.pick_name(&draw.state.image_sources)?};
    "Storage.ImageRefreshRequest" Infrastructure 2 => {"name": draw.pick_name(&draw.state.image_sources)?};
    "Storage.ImageRefreshStart" System 2 => {"name": draw.pick_name(&draw.state.image_sources)?};
    "Storage.ImageRefreshEnd" System 4, (name, source) = draw.pick(draw.state.image_sources.iter())?
        => {"name": name, "disk": source.staged?, "outcome": "Unchanged"};
}
