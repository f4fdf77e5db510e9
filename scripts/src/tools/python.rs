//! The virtual environments of Python programs. Each lists its dependencies too, with exact
//! versions.

use crate::support::steps::top;
use crate::tools::install;

/// lz4 has no wheel for Python 3.15, so `.python-version` selects 3.14.
const CODECS: &str = "cramjam==2.15.1 lz4==4.4.5 python-snappy==0.7.3 zstandard==0.26.0";

/// A virtual environment in `target/compat`.
#[derive(Clone, Copy)]
pub(crate) struct Python {
    name: &'static str,
    pins: &'static [&'static str],
}

/// The virtual environment with current versions of the Python Kafka clients. The tests in
/// `engine/testing/system/operations` use it too.
pub(crate) const CLIENTS: Python = Python {
    name: "python-clients",
    pins: &[
        "aiokafka==0.15.0 confluent-kafka==2.16.2 kafka-python==3.0.13 PyYAML==6.0.5",
        "async-timeout==5.0.1 packaging==26.4 typing_extensions==4.16.0",
        CODECS,
    ],
};
/// 2.0.3 is the oldest release that Python 3.12 and newer can import.
pub(crate) const KAFKA_PYTHON_2_0: Python =
    Python { name: "kafka-python-2.0", pins: &["kafka-python==2.0.3 six==1.17.0", CODECS] };
pub(crate) const KAFKA_PYTHON_2_3: Python =
    Python { name: "kafka-python-2.3", pins: &["kafka-python==2.3.0 six==1.17.0", CODECS] };
pub(crate) const PYTEST: Python = Python {
    name: "pytest",
    pins: &[
        "pytest==9.2.0 pytest-mock==3.17.0 pytest-timeout==2.5.0 py==1.11.0",
        "iniconfig==2.3.1 packaging==26.4 pluggy==1.7.0 Pygments==2.21.1",
        CODECS,
    ],
};
pub(crate) const TESTCONTAINERS: Python = Python {
    name: "testcontainers-python",
    pins: &[
        "testcontainers==4.16.0 docker==7.2.0 python-dotenv==1.2.5 wrapt==2.5.2 requests==2.34.2",
        "certifi==2026.10.19.post1 charset-normalizer==3.5.3 idna==3.22 urllib3==2.8.1",
        "packaging==26.4 typing_extensions==4.16.0",
    ],
};
/// Confluent's serializers for Avro, Protobuf and JSON Schema, and the Protobuf compiler.
pub(crate) const SERIALIZERS: Python = Python {
    name: "python-serializers",
    pins: &[
        "anyio==4.17.0 attrs==26.2.0 Authlib==1.10.0 avro==1.12.2 cachetools==8.0.5",
        "certifi==2026.10.19.post1 cffi==2.1.1 charset-normalizer==3.5.3 confluent-kafka==2.16.2",
        "cryptography==51.0.1 fastavro==1.16.0 googleapis-common-protos==1.76.0 grpcio==1.86.1",
        "grpcio-tools==1.86.1 h11==0.16.0 httpcore2==2.18.5 httpx2==2.18.5 idna==3.22",
        "joserfc==1.8.0 jsonschema==4.26.0 jsonschema-specifications==2025.9.1 protobuf==7.37.1",
        "pycparser==3.13 referencing==0.37.0 requests==2.34.2 rpds-py==2026.12.2",
        "truststore==0.10.5 typing_extensions==4.16.0 urllib3==2.8.1",
    ],
};
pub(crate) const RUFF: Python = Python { name: "ruff", pins: &["ruff==0.17.8"] };
pub(crate) const MYPY: Python = Python {
    name: "mypy",
    pins: &[
        "mypy==2.5.0 ast_serialize==0.13.1 librt==0.17.0 mypy_extensions==1.2.0",
        "pathspec==1.1.1 typing_extensions==4.16.0",
    ],
};

impl Python {
    /// The path of the interpreter. The first call installs the environment.
    pub(crate) fn interpreter(self) -> Result<String, String> {
        let home = top().join("target/compat").join(self.name);
        let (python, pins) =
            (home.join("env/bin/python").display().to_string(), self.pins.join(" "));
        install::once(&home, &pins, || {
            install::download(&home, "python3", &["-m", "venv", "--clear", "env"])?;
            let pip = "-m pip install --quiet --no-deps --no-compile".split(' ');
            install::download(&home, &python, &pip.chain(pins.split(' ')).collect::<Vec<_>>())
        })?;
        Ok(python)
    }

    pub(crate) fn tool(self) -> install::Tool {
        install::tool(move || self.interpreter())
    }
}
