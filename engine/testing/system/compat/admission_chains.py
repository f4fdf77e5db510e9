"""Client certificate chains for admission.py, generated from their dimensions."""

import subprocess
from dataclasses import dataclass, replace
from itertools import count, product

CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign,cRLSign\n"
KEYS = {
    "p256": "-algorithm EC -pkeyopt ec_paramgen_curve:P-256",
    "p384": "-algorithm EC -pkeyopt ec_paramgen_curve:P-384",
    "p521": "-algorithm EC -pkeyopt ec_paramgen_curve:P-521",
    "ed25519": "-algorithm ED25519",
    "rsa1024": "-algorithm RSA -pkeyopt rsa_keygen_bits:1024",
    "rsa2048": "-algorithm RSA -pkeyopt rsa_keygen_bits:2048",
    "rsa-pss": "-algorithm RSA-PSS -pkeyopt rsa_keygen_bits:2048",
}
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:"
SECTIONS = "[corp]\nO=Corp\n[other]\nO=Other\n"


@dataclass(frozen=True)
class Spec:
    """The content of one certificate. Without extensions, it is of version 1."""

    subject: str = "/O=Corp/CN=app"
    extensions: str = "basicConstraints=CA:FALSE\n"
    key: str = "p256"
    options: str = ""
    string_mask: str = "utf8only"


def ca(name, more="", **fields):
    return Spec(f"/O=Corp/CN={name}", CA + more + "\n", **fields)


def leaf(extensions="", **fields):
    return Spec(extensions=f"basicConstraints=CA:FALSE\n{extensions}\n", **fields)


ROOT = ca("root")


def usages():
    key_usages = ["", "digitalSignature", "nonRepudiation", "keyEncipherment", "keyAgreement"]
    extended = ["", "clientAuth", "serverAuth", "anyExtendedKeyUsage", "critical,clientAuth"]
    netscape = ["", "client", "server"]
    for values in product(key_usages, extended, netscape):
        names = ["keyUsage", "extendedKeyUsage", "nsCertType"]
        lines = [f"{name}={value}" for name, value in zip(names, values, strict=True) if value]
        yield f"usage {lines}", [ROOT, leaf("\n".join(lines))]
    for usage in extended[1:]:
        issuer = ca("issuer", f"extendedKeyUsage={usage}")
        yield f"usage of the issuer {usage}", [ROOT, issuer, leaf()]


def name_constraints():
    subtrees = ["DNS:team.example", "DNS:.team.example", "IP:10.0.0.0/255.0.0.0", "dirName:corp"]
    subtrees += ["email:team.example", "email:.team.example", "URI:team.example", "URI:.example"]
    subjects = ["/O=Corp/CN=a.team.example", "/O=corp/CN=evilteam.example", "/O=Other/CN=App One"]
    subjects += ["/O=Corp/CN=10.1.1.1", "/CN=11.1.1.1", "/CN=a/emailAddress=a@team.example"]
    subjects += ["/O=Corp/CN=team.example/CN=kafka-1.infra", "/O=Corp/CN=a_b.infra"]
    names = ["DNS:A.Team.Example", "DNS:team.example,DNS:other.example", "DNS:*.team.example"]
    names += ["IP:10.1.1.1", "IP:11.1.1.1", "IP:::1", "email:a@team.example", "dirName:other"]
    names += ["email:a@x.team.example", "URI:spiffe://team.example/a", "URI:spiffe://other.test/a"]
    leaves = [(subject, leaf(subject=subject)) for subject in subjects]
    leaves += [(name, leaf(f"subjectAltName={name}", subject="/O=Corp/CN=A B")) for name in names]
    outside = leaf("subjectAltName=DNS:team.example", subject="/O=Corp/CN=kafka-1.infra")
    leaves.append(("a CN beside a DNS name", outside))
    for kind, subtree in product(["permitted", "excluded"], subtrees):
        issuer = ca("issuer", f"nameConstraints=critical,{kind};{subtree}")
        for name, one in leaves:
            yield f"names {kind} {subtree} {name}", [ROOT, issuer, one]
    constraint = "nameConstraints=critical,permitted;DNS:team.example"
    for name, one in leaves[:2]:
        yield f"names of the anchor {name}", [ca("constrained root", constraint), one]
        yield f"names two above {name}", [ROOT, ca("upper", constraint), ca("The Issuer"), one]
    yield from unusual_names()


def unusual_names():
    upn = "otherName:1.3.6.1.4.1.311.20.2.3;UTF8:"
    root = ca("root of users", f"nameConstraints=critical,permitted;{upn}@team.example")
    for user in ["a@team.example", "a@evilteam.example"]:
        yield f"names of the anchor {user}", [root, leaf(f"subjectAltName={upn}{user}")]
    issuer = ca("issuer", "nameConstraints=critical,excluded;dirName:corp")
    for value in ["Corp\t", "\tCorp", "Co\trp", "\uff23orp"]:
        yield f"names excluded {value!a}", [ROOT, issuer, leaf(subject=f"/O={value}/CN=a")]
    issuer = ca("issuer", "nameConstraints=critical,permitted;DNS:team.example")
    yield "names two CNs in one part", [ROOT, issuer, leaf(subject="/CN=a.test+CN=a.team.example")]
    yield "names empty subject", [ROOT, leaf("subjectAltName=DNS:a.test", subject="/")]


def policies():
    own = "certificatePolicies=1.2.3.4\n"
    any_policy = "certificatePolicies=2.5.29.32.0\n"
    explicit = "policyConstraints=requireExplicitPolicy:"
    mapping = "policyMappings=1.2.3.4:1.2.3.5\n"
    uppers = [own, f"{explicit}0", *(f"{own}{explicit}{skip}" for skip in range(4))]
    uppers += [f"{any_policy}{explicit}0", f"{any_policy}{explicit}0\ninhibitAnyPolicy=critical,0"]
    uppers += [f"{any_policy}{explicit}0\ninhibitAnyPolicy=1", f"{own}{mapping}{explicit}0"]
    uppers.append(f"{any_policy}{explicit}0\ninhibitAnyPolicy=critical,1")
    uppers.append(f"{own}policyConstraints=critical,requireExplicitPolicy:0,inhibitPolicyMapping:0")
    lowers = ["", own, any_policy, own + mapping, any_policy + mapping]
    leaves = ["", own, "certificatePolicies=critical,1.2.3.5", any_policy]
    for upper, lower, one in product(uppers, lowers, leaves):
        chain = [ROOT, ca("upper", upper), ca("lower", lower), leaf(one)]
        yield f"policies {[upper, lower, one]}", chain


def structure():
    flag = "basicConstraints=critical,CA:TRUE"
    variants = {
        "version 1": {"extensions": ""},
        "expired": {"options": "-days -1"},
        "no CA": {"extensions": "basicConstraints=CA:FALSE\n"},
        "a CA without key usage": {"extensions": flag + "\n"},
        "a CA that may not sign": {"extensions": flag + "\nkeyUsage=digitalSignature\n"},
        "path length 0": {"extensions": flag + ",pathlen:0\n"},
        "path length 1": {"extensions": flag + ",pathlen:1\n"},
        "path length 300": {"extensions": flag + ",pathlen:300\n"},
        "an unknown critical extension": {"extensions": flag + "\n1.2.3=critical,ASN1:NULL\n"},
        "a UUID extension": {"extensions": flag + f"\n2.25.{2**127 + 5}=ASN1:NULL\n"},
        "a critical nsCertType": {"extensions": flag + "\nnsCertType=critical,client,sslCA\n"},
        "a long serial number": {"options": "-set_serial 0x" + "7f" * 32},
        "a negative serial number": {"options": "-set_serial -5"},
    }
    positions = ["anchor", "upper", "lower", "leaf"]
    for (name, fields), position in product(variants.items(), positions):
        chain = [ROOT, ca("upper"), ca("lower"), leaf()]
        at = positions.index(position)
        own_name = {"subject": f"/CN=root {name}"} if at == 0 else {}
        chain[at] = replace(chain[at], **fields, **own_name)
        yield f"structure {position} {name}", chain
    limited = Spec("/O=Corp/CN=upper", flag + ",pathlen:0\n")
    yield "structure self-issued", [ROOT, limited, ca("upper", key="p384"), leaf()]
    yield "structure seven CAs", [ROOT, *(ca(f"ca {number}") for number in range(7)), leaf()]


def algorithms():
    for issuer_key, key in product(KEYS, KEYS):
        options = PSS + "digest" if issuer_key == "rsa-pss" else ""
        chain = [ROOT, ca("issuer", key=issuer_key), leaf(key=key, options=options)]
        yield f"keys {issuer_key} signs {key}", chain
    hashes = ["-sha1", "-sha224", "-sha384", "-sha512"]
    rsa_only = ["-md5", PSS + "digest", PSS + "max"]
    for key, options in [*product(["p256", "rsa2048"], hashes), *product(["rsa2048"], rsa_only)]:
        yield f"signature {key} {options}", [ROOT, ca("issuer", key=key), leaf(options=options)]


def subjects():
    values = ["admin", "ADMIN", "admin ", "admin  ", "  admin", "admin\u00a0", "admin\r", "a\u2028"]
    values += ["\u212aafka", "\u0130x", "a,O=b", "a\\+b", "#a", 'a"<>;', "J\u00f6rg"]
    masks = ["utf8only", "MASK:0x800", "MASK:0x4"]
    for value, mask in product(values, masks):
        if mask != "MASK:0x4" or max(value) <= "\u00ff":
            one = leaf(subject=f"/O=Corp/CN={value}", string_mask=mask)
            yield f"subject {mask} {value!a}", [ROOT, one]
    others = ["/O=Corp+OU=b/CN=a+UID=u", "/DC=org/emailAddress=a@b/CN=a", "/O=Corp/serialNumber=5"]
    for subject in others:
        yield f"subject {subject}", [ROOT, leaf(subject=subject)]


class Chains:
    """Writes the certificates. Each CA has its own key, and the leaves share one of each type."""

    def __init__(self, home):
        self.home, self.numbers, self.made, self.anchors = home, count(1), {}, set()
        self.files = {}
        self.add_cases()
        server = leaf("subjectAltName=IP:127.0.0.1", subject="/CN=broker")
        certificate, key = self.issue((ROOT, server))
        self.keystore = home / "broker.pem"
        self.keystore.write_text(key.read_text() + certificate.read_text())
        self.truststore = home / "truststore.pem"
        self.truststore.write_text("".join(one.read_text() for one in sorted(self.anchors)))

    def add_cases(self):
        for dimension in [usages, name_constraints, policies, structure, algorithms, subjects]:
            for name, specs in dimension():
                self.add(name, specs)
        upper, lower = ca("upper"), ca("lower")
        self.add("order reversed", [ROOT, upper, lower, leaf()], lambda issuers: issuers[::-1])
        self.add("order incomplete", [ROOT, upper, lower, leaf()], lambda issuers: issuers[:1])
        self.add("order repeated", [ROOT, upper, lower, leaf()], lambda issuers: issuers * 2)
        self.add("untrusted", [replace(ROOT, key="p384"), leaf()], is_trusted=False)
        for name, one in [("leaf", leaf()), ("for servers", leaf("extendedKeyUsage=serverAuth"))]:
            self.add(f"pinned {name}", [replace(one, subject=f"/CN=pinned {name}")])
        self.add("pinned expired", [leaf(subject="/CN=pinned expired", options="-days -1")])

    def openssl(self, *args):
        done = subprocess.run(["openssl", *map(str, args)], capture_output=True, check=False)
        assert done.returncode == 0, (args, done.stderr)

    def issue(self, specs, is_leaf=True):
        """Returns the files of the last certificate of `specs` and of its key."""
        if (specs, is_leaf) in self.made:
            return self.made[specs, is_leaf]
        spec, number = specs[-1], next(self.numbers)
        signer = self.issue(specs[:-1], False) if len(specs) > 1 else None
        key = self.home / (f"{spec.key}.key" if is_leaf else f"{number}.key")
        if not key.exists():
            self.openssl("genpkey", *KEYS[spec.key].split(), "-out", key)
        request = self.home / f"{hash((key, spec.subject, spec.string_mask))}.csr"
        config, certificate = self.home / "openssl.cnf", self.home / f"{number}.crt"
        if not request.exists():
            config.write_text(f"[req]\ndistinguished_name=dn\nstring_mask={spec.string_mask}\n[dn]")
            subject = ["-utf8", "-multivalue-rdn", "-subj", spec.subject]
            self.openssl("req", "-new", "-config", config, "-key", key, *subject, "-out", request)
        config.write_text(spec.extensions + SECTIONS)
        args = ["-CA", signer[0], "-CAkey", signer[1]] if signer else ["-signkey", key]
        args += ["-extfile", config] if spec.extensions else []
        args += ["-days", 9, *spec.options.split(), "-out", certificate]
        self.openssl("x509", "-req", "-in", request, *args)
        self.made[specs, is_leaf] = certificate, key
        return certificate, key

    def add(self, name, specs, arrange=list, is_trusted=True):
        certificate, key = self.issue(tuple(specs))
        issuers = [self.issue(tuple(specs[:end]), False)[0] for end in range(len(specs) - 1, 0, -1)]
        if is_trusted:
            self.anchors.add(issuers[-1] if issuers else certificate)
        parts = [key, certificate, *arrange(issuers[:-1])]
        assert name not in self.files, name
        self.files[name] = self.home / f"chain-{len(self.files)}.pem"
        self.files[name].write_text("".join(part.read_text() for part in parts))
