// The task's certificate authorities.

package x509

import (
	"encoding/asn1"
	skep "internal/poll"
	"os"
)

func loadSystemRoots() (*CertPool, error) {
	if os.Getenv("SSL_CERT_FILE") != "" || os.Getenv("SSL_CERT_DIR") != "" {
		// A Dockerfile often names a file of its base image, which a task does not have.
		if pool, err := loadRootFiles(); err != nil || pool.len() > 0 {
			return pool, err
		}
	}
	der, err := skep.Authorities("")
	return addAuthorities(NewCertPool(), der), err
}

// rootsFor adds the authorities that the service option `connections` names for a host.
func rootsFor(host string) *CertPool {
	pool := systemRootsPool()
	if host == "" || pool == nil {
		return pool
	}
	if der, _ := skep.Authorities(host); len(der) > 0 {
		return addAuthorities(pool.Clone(), der)
	}
	return pool
}

func addAuthorities(pool *CertPool, der []byte) *CertPool {
	for len(der) > 0 {
		var next asn1.RawValue
		der, _ = asn1.Unmarshal(der, &next)
		if certificate, err := ParseCertificate(next.FullBytes); err == nil {
			pool.AddCert(certificate)
		}
	}
	return pool
}
