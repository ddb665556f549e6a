//! `/v1/image-sources`.

use hostd_api::read::ReadQuery;
use hostd_api::storage::{ImageSourceCreate, ImageSourcePatch, ImageSourceView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::image_sources;

routes! {
    tag: "disks";

    /// Lists the images that are refreshed from a URL.
    GET "/v1/image-sources" [Read]
    list_sources(reader, query: Query<ReadQuery>) -> List<ImageSourceView>
        => image_sources::list(&reader, &query).await?;

    /// Shows an image source and its versions.
    GET "/v1/image-sources/{source}" [Read]
    show_source(reader, source: Path, query: Query<ReadQuery>) -> Item<ImageSourceView>
        => image_sources::show(&reader, &source, &query).await?;

    /// Creates an image source. The leader downloads its first version at once.
    POST "/v1/image-sources" [Administer]
    create_source(writer, body: SecretBody<ImageSourceCreate>("")) -> WriteResponse
        => image_sources::create(&writer, body).await?;

    /// Changes an image source. A new URL starts a refresh.
    PATCH "/v1/image-sources/{source}" [Administer]
    change_source(writer, source: Path, body: SecretBody<ImageSourcePatch>(&source)) -> WriteResponse
        => image_sources::change(&writer, &source, body).await?;

    /// Deletes an image source. Its versions stay as ordinary disks.
    DELETE "/v1/image-sources/{source}" [Administer]
    remove_source(writer, source: Path) -> WriteResponse => image_sources::remove(&writer, &source).await?;

    /// Requests a refresh. It has ended when `is_refreshing` is false.
    POST "/v1/image-sources/{source}/refresh" [Administer]
    refresh_source(writer, source: Path, _: Body<EmptyBody>) -> WriteResponse
        => image_sources::refresh(&writer, &source).await?;
}
