# Gauntlet with pytest and kubectl, for a pod. See docs/test/kubernetes.md.

# Any image with Python 3.15 or later, its module venv, sh and tar.
ARG BASE=docker.io/library/python:3.15-slim
# Choose a release within one minor version of your Kubernetes.
ARG KUBECTL=registry.k8s.io/kubectl:v1.34.3

FROM ${KUBECTL} AS kubectl

FROM ${BASE} AS build
COPY . /source
RUN python3 -m venv /opt/gauntlet && /opt/gauntlet/bin/pip install --no-cache-dir /source pytest

FROM ${BASE}
COPY --from=kubectl /bin/kubectl /usr/local/bin/kubectl
COPY --from=build /opt/gauntlet /opt/gauntlet
RUN install -d -m 1777 /work
ENV PATH=/opt/gauntlet/bin:$PATH
WORKDIR /work
# A number, so that the kubelet can tell that it is not root. Any other user works too.
USER 65532:65532
ENTRYPOINT ["gauntlet"]
