//! Fuzzes Compose files, from YAML parsing to the conversion into cluster objects. A NUL byte separates
//! `compose.yaml` from the content of all other files.
#![no_main]

use gantry_compose::application::{Facts, application};
use gantry_compose::{Host, ReadError, Request, Variables, load, raw};

struct Files<'a>(&'a [u8]);

impl Host for Files<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let index = usize::from(path != "/shop/compose.yaml");
        self.0.splitn(2, |byte| *byte == 0).nth(index).map(Vec::from).ok_or(ReadError::Missing)
    }

    fn variables(&self) -> Variables {
        Variables::new()
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let request = Request { dir: "/shop".to_owned(), ..Request::default() };
    match load(&request, &Files(data)) {
        Ok(loaded) => {
            serde_json::from_str::<Box<serde_json::value::RawValue>>(&loaded.project.to_json()).unwrap();
            let _ = loaded.project.to_yaml();
            let _ = application(&loaded.project, &Facts::default());
            let _ = raw(&request, &Files(data)).map(|raw| (raw.to_yaml(), raw.variables()));
        }
        Err(error) => drop(error.to_string()),
    }
});
