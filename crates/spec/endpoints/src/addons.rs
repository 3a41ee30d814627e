//! Endpoints for add-ons. They are created and changed by deployments, like other applications.

use crate::content::Json;
use gantry_resources::addon::Addon;

endpoints! {
    /// Lists the add-ons.
    ListAddons: GET "/gantry/addons" {} -> 200 Json<Vec<Addon>>, requires Any(Read, Service);

    /// Returns an add-on.
    InspectAddon: GET "/gantry/addons/{name}" {
        /// The name of the add-on.
        name: String,
    } -> 200 Json<Addon>, requires Any(Read, Service);

    /// Returns the URL of an add-on, with its password. This needs the verb `exec` on its service.
    RevealAddonUrl: POST "/gantry/addons/{name}/url" {
        /// The name of the add-on.
        name: String,
    } -> 200 Json<String>, requires Any(Exec, Container);
}
