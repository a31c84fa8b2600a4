# The agent's image: two programs, the Node.js that runs them, nsenter, and the shared libraries that these need. No shell, no package manager.
#   docker build -t ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0 .
# Pinned by digest, because a tag can be moved. To find a newer one:
#   docker buildx imagetools inspect node:24-bookworm-slim
ARG BASE=node:24-bookworm-slim@sha256:01d566e8d94d8c619591d78652babfccd3c6992a3dffa9ed5ab39e11cf6c70e9
FROM ${BASE} AS build
WORKDIR /src
COPY package.json package-lock.json .npmrc ./
RUN npm ci --no-audit --no-fund
COPY . .
RUN npm run build
# The image's files in their places. The shared libraries are those the loader names, at the paths where it looks for them.
# The agent copies them to the node. The build's notices cover those of Node.js; those of nsenter are added here.
RUN set -eu; \
    mkdir -p /image/usr/bin /image/usr/local/bin /image/usr/local/lib/kubectl-etcd /image/tmp; \
    chmod 1777 /image/tmp; \
    cp "$(readlink -f "$(command -v node)")" /image/usr/local/bin/node; \
    cp /usr/bin/nsenter /image/usr/bin/nsenter; \
    { ldd /image/usr/local/bin/node; ldd /usr/bin/nsenter; } > /libraries; \
    sed -n 's|^\(.* => \)\{0,1\}[[:space:]]*\(/[^ ]*\) (0x.*|\2|p' /libraries | sort -u | while read -r library; do \
      mkdir -p "/image${library%/*}"; \
      cp -L "$library" "/image$library"; \
    done; \
    cp -R dist/program/. /image/usr/local/lib/kubectl-etcd/; \
    rm -r /image/usr/local/lib/kubectl-etcd/lib-linux-*; \
    rm -f /image/usr/local/lib/kubectl-etcd/node-linux-*; \
    for tool in etcdctl etcdutl; do install -m 755 packaging/image-stand-in.cjs "/image/usr/local/bin/$tool"; done; \
    for package in util-linux libselinux1 libpcre2-8-0; do \
      dpkg-query --show "$package"; cat "/usr/share/doc/$package/copyright"; \
    done >> /image/usr/local/lib/kubectl-etcd/THIRD-PARTY-NOTICES; \
    cat /usr/share/common-licenses/GPL-2 >> /image/usr/local/lib/kubectl-etcd/THIRD-PARTY-NOTICES

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/local/bin
ENTRYPOINT ["/usr/local/bin/node", "/usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs"]
CMD ["serve"]
