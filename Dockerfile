# The tool `redlock` as one static file, without the laboratory and without a distribution.
# `make image` compiles the tool and prepares the build context; see docs/install.md, "Container image".
# The program has a static glibc, which can crash on any resolver module that /etc/nsswitch.conf names.
FROM scratch
COPY redlock /usr/bin/redlock
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY LICENSE-APACHE LICENSE-MIT /usr/share/doc/redlock/
ENV PATH=/usr/bin
# A number, so that Kubernetes can verify `runAsNonRoot`.
USER 65534:65534
ENTRYPOINT ["redlock"]
CMD ["--help"]
