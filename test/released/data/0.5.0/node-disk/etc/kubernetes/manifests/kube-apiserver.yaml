kind: Pod
metadata: {name: kube-apiserver}
spec:
  containers:
  - name: kube-apiserver
    image: kube-apiserver:v1.34.3
    command:
    - kube-apiserver
    - --v=1
