/** Our own imitations of kube-vip, sealos and Canonical Kubernetes, written from their sources. Each is a shell script for cp1. */
export const adminConf = '/etc/kubernetes/admin.conf';
const manifests = '/etc/kubernetes/manifests';

/** Like kube-vip, it reads admin.conf once, serves the cluster's address only with a valid certificate, and never exits. */
const balancer = `
const data = /client-certificate-data: (.*)/.exec(fs.readFileSync('${adminConf}', 'utf8'))[1];
if (new (require('crypto').X509Certificate)(atob(data)).validToDate > new Date())
  net.createServer((from) => stream.pipeline(from, net.connect(6443, '127.0.0.1'), from, () => {})).listen(8443);
process.on('SIGTERM', () => process.exit());
setInterval(() => {}, 1e6);`;
const pod = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'kube-vip', namespace: 'kube-system' },
  spec: {
    hostNetwork: true,
    containers: [
      {
        name: 'kube-vip',
        image: 'k8s.gcr.io/kubectl-etcd-lab/runtime:lab',
        command: ['node', '--title=kube-vip', '-e', balancer],
        volumeMounts: [{ name: 'kubeconfig', mountPath: adminConf }],
      },
    ],
    volumes: [{ name: 'kubeconfig', hostPath: { path: adminConf } }],
  },
};
export const addsKubeVip = `cat > ${manifests}/kube-vip.yaml <<'END'\n${JSON.stringify(pod)}\nEND`;

/** Forwards only the image service. Both names have the same length, so the messages stay valid. */
const imageShim = `
const runtime = http2.connect('http://localhost', { createConnection: () => net.connect('/run/containerd/containerd.sock') });
http2.createServer(async (request, response) => {
  response.setHeader('content-type', 'application/grpc');
  response.addTrailers({ 'grpc-status': '12' });
  if (!request.url.includes('ImageService')) return response.end('');
  const asked = Buffer.concat(await request.toArray()).toString('latin1');
  const call = runtime.request(request.headers).on('error', () => {});
  call.on('trailers', (trailers) => response.addTrailers(trailers)).pipe(response);
  call.end(asked.replaceAll('k8s.gcr.io/etcd', 'sealos.hub/etcd'), 'latin1');
}).listen('/run/image-cri-shim.sock');`;
export const becomesSealos = `set -e
cat > /root/shim.js <<'END'
const [http2, net] = [require('http2'), require('net')];${imageShim}
END
cp /proc/$(pidof kube-vip)/exe /root/node
systemd-run --quiet --collect --unit=image-cri-shim /root/node /root/shim.js
until [ -S /run/image-cri-shim.sock ]; do sleep 0.1; done
sed -i 's|^ExecStart=.*|& --image-service-endpoint=unix:///run/image-cri-shim.sock|' /etc/systemd/system/kubelet.service
image=$(sed -n 's|.*image: k8s.gcr.io/||p' ${manifests}/etcd.yaml)
ctr -n k8s.io images tag k8s.gcr.io/$image sealos.hub/$image
ctr -n k8s.io images rm k8s.gcr.io/$image
systemctl daemon-reload && systemctl restart kubelet`;

/** Runs the real etcd and API server with the snap's units, paths and argument files, but without snapd. */
export const becomesSnap = String.raw`set -e
mkdir -p /snap/k8s/current/bin /var/snap/k8s/common/args
cat > /var/snap/run <<'END'
app=$(echo $1 | cut -d. -f2)
eval exec /snap/k8s/current/bin/$app $(cat /var/snap/k8s/common/args/$app)
END
ln -s /bin/sh /usr/bin/snap
for app in etcd kube-apiserver; do
  cp /proc/$(pidof $app)/exe /snap/k8s/current/bin/$app
  tr '\0' '\n' < /proc/$(pidof $app)/cmdline | sed '1d; s/=\(.*\)/="\1"/' > /var/snap/k8s/common/args/$app
  printf '[Service]\nExecStart=/usr/bin/snap run k8s.%s\nWorkingDirectory=/var/snap\nRestart=on-failure\nTimeoutStopSec=2\n' $app > /etc/systemd/system/snap.k8s.$app.service
done
mv ${manifests}/etcd.yaml ${manifests}/kube-apiserver.yaml /root/
sleep 1
while kill -9 $(pidof etcd kube-apiserver) 2> /dev/null; do sleep 0.5; done
systemctl daemon-reload && systemctl start snap.k8s.etcd snap.k8s.kube-apiserver`;
