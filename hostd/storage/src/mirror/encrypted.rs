//! An encrypted volume is mirrored as ciphertext, so its copy has the passphrase and the backing file of the original.

use std::cell::RefCell;

use statemachine::storage::{StoredVolume, VolumeCopy, VolumeId};

use super::target::rename_backing_file;
use crate::direct::{ALIGNMENT_BYTES, DirectFile};
use crate::volumes::Volumes;
use crate::{Result, luks};

pub struct EncryptedCopy {
    id: VolumeId,
    volume: StoredVolume,
    /// The backing volume, if that is copied too.
    parent: Option<VolumeCopy>,
    /// Of the source's and of the target's domain.
    old_and_new_passphrase: [String; 2],
    /// The first blocks of the container and of the image as they were adapted last.
    luks_and_qcow2_headers: RefCell<[Vec<u8>; 2]>,
}

impl EncryptedCopy {
    pub fn new(
        id: VolumeId,
        volume: StoredVolume,
        parent: Option<VolumeCopy>,
        old_and_new_passphrase: [String; 2],
    ) -> EncryptedCopy {
        EncryptedCopy { id, volume, parent, old_and_new_passphrase, luks_and_qcow2_headers: RefCell::default() }
    }

    /// Call it between two rounds. It changes only the headers that the mirror has sent again since the last call.
    pub fn rewrite_headers(&self, volumes: &Volumes) -> Result {
        let ([old_passphrase, new_passphrase], [luks_header, image_header]) =
            (&self.old_and_new_passphrase, &mut *self.luks_and_qcow2_headers.borrow_mut());
        let container = volumes.container_path(self.id, &self.volume)?;
        let read_luks_header = || DirectFile::open(&container, false)?.read(0, ALIGNMENT_BYTES);
        if read_luks_header()? != *luks_header {
            luks::change_passphrase(&container, old_passphrase, new_passphrase)?;
            *luks_header = read_luks_header()?;
        }
        let Some(parent) = self.parent else { return Ok(()) };
        let image = DirectFile::open(&volumes.layer(self.id, &self.volume)?.path, true)?;
        let mut current_header = image.read(0, ALIGNMENT_BYTES)?;
        if current_header != *image_header {
            rename_backing_file(&mut current_header, parent)?;
            image.write(0, &current_header)?;
            *image_header = current_header;
        }
        Ok(())
    }
}
