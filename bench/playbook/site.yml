# A hand-written playbook for a 3+3 Cluster of Debian's Redis: the state that redkeep.yaml of this benchmark describes.
# Tuned for speed: only ansible-core modules, no fact gathering, no repeated work.
- hosts: redis
  gather_facts: false
  become: false
  vars:
    base: /var/lib/shop/6379
  tasks:
    - name: Package
      ansible.builtin.apt: {name: redis-server, state: present}
    - name: Kernel settings, kept over reboots
      ansible.builtin.copy:
        dest: /etc/sysctl.d/90-shop.conf
        content: |
          vm.overcommit_memory = 1
          net.core.somaxconn = 1024
        mode: "0644"
      register: kernel
    - name: Huge pages, kept over reboots
      ansible.builtin.copy:
        dest: /etc/tmpfiles.d/shop.conf
        content: "w- /sys/kernel/mm/transparent_hugepage/enabled - - - - madvise\n"
        mode: "0644"
      register: pages
    - name: Apply both now
      ansible.builtin.shell: sysctl -q -p /etc/sysctl.d/90-shop.conf; systemd-tmpfiles --create /etc/tmpfiles.d/shop.conf
      failed_when: false
      when: kernel is changed or pages is changed
    - name: User
      ansible.builtin.user: {name: shop, system: true, create_home: false, home: /nonexistent, shell: /usr/sbin/nologin}
    - name: Folder
      ansible.builtin.file: {path: "{{ base }}/conf", state: directory, owner: root, group: shop, mode: "0750"}
    - name: Data folder
      ansible.builtin.file: {path: "{{ base }}/data", state: directory, owner: shop, group: shop, mode: "0700"}
    - name: Access list
      ansible.builtin.template: {src: users.acl.j2, dest: "{{ base }}/conf/users.acl", owner: shop, mode: "0400"}
      register: users
    - name: Settings
      ansible.builtin.template: {src: managed.conf.j2, dest: "{{ base }}/conf/managed.conf", owner: shop, mode: "0400"}
      register: settings
    - name: The server's own file
      ansible.builtin.copy: {dest: "{{ base }}/data/node.conf", content: "", force: false, owner: shop, mode: "0600"}
    - name: Unit
      ansible.builtin.template: {src: shop.service.j2, dest: /etc/systemd/system/shop-6379.service, mode: "0644"}
      register: unit
    - name: Started, and enabled
      ansible.builtin.systemd:
        name: shop-6379.service
        daemon_reload: "{{ unit is changed }}"
        enabled: true
        state: "{{ 'restarted' if settings is changed or users is changed or unit is changed else 'started' }}"
    - name: It listens
      ansible.builtin.wait_for: {host: 127.0.0.1, port: 6379, timeout: 30, sleep: 1}
    - name: Is there a Cluster?
      ansible.builtin.command: redis-cli --user redkeep --pass {{ admin_password }} --no-auth-warning cluster info
      register: cluster
      changed_when: false
    - name: Create it
      ansible.builtin.command: >-
        redis-cli --user redkeep --pass {{ admin_password }} --no-auth-warning --cluster create
        {{ groups['redis'] | map('extract', hostvars, 'ansible_host') | product(['6379']) | map('join', ':') | join(' ') }}
        --cluster-replicas 1 --cluster-yes
      run_once: true
      when: "'cluster_slots_assigned:16384' not in cluster.stdout"
    - name: Every node says ok
      ansible.builtin.command: redis-cli --user redkeep --pass {{ admin_password }} --no-auth-warning cluster info
      register: state
      changed_when: false
      until: "'cluster_state:ok' in state.stdout"
      retries: 60
      delay: 1
    - name: Nothing but what is wanted
      ansible.builtin.debug: {msg: "unchanged: {{ 'no' if unit is changed or settings is changed or users is changed else 'yes' }}"}
