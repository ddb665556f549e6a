//! Image sources.

reasons! {
    IMAGE_NOT_ATTACHABLE = "it is a version of an image source; attach a copy, which `quorate disk copy` makes";
    IMAGE_NOT_OVERWRITABLE = "it is a version of an image source; rename it first, which ends that";
    image_schedule_invalid(max: Word) = "it needs an interval of at least a minute, and keeps 1 to {max} versions";
    IMAGE_SOURCE_MISSING = "it does not exist; see `quorate image-source list`";
    IMAGE_TYPE_CHANGED = "only one of the old and the new version is an ISO image; check the URL, or rename the disk";
}
