"""Chains with CRLs for admission.py. Weir reads the CRLs from a file, and Kafka downloads them."""

import ssl
import time
from dataclasses import dataclass, replace
from itertools import product

from admission_chains import ROOT, Chains, Spec, ca, leaf

LEAF, ISSUER = 0x11, 0x22
DAY = 86_400
CONFIG = """\
[ca]
default_ca=own
[own]
database={index}
default_md=sha256
crl_extensions=extensions
[extensions]
authorityKeyIdentifier=keyid
{scope}
"""


@dataclass(frozen=True)
class Crl:
    """The content of one CRL."""

    serials: tuple = ()
    days: int = 5
    scope: str = ""


def states(serial):
    return {
        "missing": None,
        "empty": Crl(),
        "revoking": Crl((serial,)),
        "revoking another": Crl((0x33,)),
        "expired": Crl(days=-1),
        "of leaves": Crl(scope="onlyuser"),
        "of CAs": Crl(scope="onlyCA"),
    }


def timestamp(days):
    return time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + days * DAY))


class RevocableChains(Chains):
    """Each case has CAs with names of their own. `url` serves the directory `home`."""

    def __init__(self, home, url):
        self.url, self.crls = url, home / "crls.pem"
        super().__init__(home)

    def new_ca(self, may_sign_crls=True):
        name = f"ca{next(self.numbers)}"
        usage = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n"
        return ca(name) if may_sign_crls else Spec(f"/CN={name}", usage)

    def below(self, issuer, spec, serial):
        point = f"crlDistributionPoints=URI:{self.url}/{issuer.subject.split('=')[-1]}.crl\n"
        return replace(spec, extensions=spec.extensions + point, options=f"-set_serial {serial}")

    def publish(self, signer, crl):
        """Adds a CRL to Weir's file, and replaces the one at its CA's distribution point."""
        if crl is None:
            return
        index, config, out = (self.home / name for name in ["index", "ca.cnf", "new.crl"])
        times = f"{timestamp(9)}\t{timestamp(-3)}"
        index.write_text("".join(f"R\t{times}\t{one:X}\tunknown\t/CN=a\n" for one in crl.serials))
        scope = crl.scope and f"issuingDistributionPoint=critical,{crl.scope}:TRUE"
        config.write_text(CONFIG.format(index=index, scope=scope))
        certificate, key = self.issue(signer, False)
        args = ["-config", config, "-cert", certificate, "-keyfile", key, "-out", out]
        dates = ["-crl_lastupdate", timestamp(-2), "-crl_nextupdate", timestamp(crl.days)]
        self.openssl("ca", "-gencrl", *args, *dates)
        with self.crls.open("a") as file:
            file.write(out.read_text())
        der = ssl.PEM_cert_to_DER_cert(out.read_text().replace("X509 CRL", "CERTIFICATE"))
        (self.home / f"{signer[-1].subject.split('=')[-1]}.crl").write_bytes(der)

    def add_cases(self):
        self.anchors.add(self.issue((ROOT,), False)[0])
        for (name, crl), may_sign in product(states(LEAF).items(), [True, False]):
            root = self.new_ca(may_sign)
            self.add(f"crl root={name} cRLSign={may_sign}", [root, self.below(root, leaf(), LEAF)])
            self.publish((root,), crl)
        for upper, lower in product(states(ISSUER), states(LEAF)):
            self.add_with_issuer(upper, lower, True)
        for lower in ["empty", "revoking"]:
            self.add_with_issuer("empty", lower, False)
        renewals = ["missing", "empty", "revoking", "expired"]
        for before, after, is_old in product(renewals, renewals, [True, False]):
            old = self.new_ca()
            new = replace(old, key="p384")
            self.anchors |= {self.issue((one,), False)[0] for one in [old, new]}
            name = f"crl renewed old={before} new={after} key={'old' if is_old else 'new'}"
            self.add(name, [old if is_old else new, self.below(old, leaf(), LEAF)])
            self.publish((old,), states(LEAF)[before])
            self.publish((new,), states(LEAF)[after])

    def add_with_issuer(self, upper, lower, may_sign):
        root = self.new_ca()
        issuer = self.below(root, self.new_ca(may_sign), ISSUER)
        name = f"crl root={upper} issuer={lower} cRLSign={may_sign}"
        self.add(name, [root, issuer, self.below(issuer, leaf(), LEAF)])
        self.publish((root,), states(ISSUER)[upper])
        self.publish((root, issuer), states(LEAF)[lower])
