"""Imitates a GPU on the CPU, to find mixed devices and needless waits where there is none.

Importing it patches torch, so use it in a process of its own, inside ``with OnDevice():``. It
tells nothing about speed, memory or bfloat16.
"""

from __future__ import annotations

import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import torch
from torch.utils import _pytree as pytree
from torch.utils import backend_registration
from torch.utils._python_dispatch import TorchDispatchMode

from model import precision

_ROOT = Path(__file__).parents[1]
aten = torch.ops.aten

waits = Counter[str]()
"""How often the CPU has waited for the device, by file and line."""

_TRANSFERS = {aten.copy_, aten._to_copy, aten.set_}
_INDEXING = {aten.index, aten._unsafe_index, aten.index_put, aten.index_put_, aten._index_put_impl_}
_WITHOUT_SCALARS = {aten.cat, aten.stack, aten.mm, aten.bmm, aten.index_add_, aten.scatter_add_}
_READING = {aten._local_scalar_dense, aten.equal, aten.nonzero}


class _Backend(backend_registration._DummyBackendModule):
    def get_amp_supported_dtype(self):
        return [torch.bfloat16, torch.float16]

    def synchronize(self, device=None):
        pass

    def get_rng_state(self, device=None):
        return torch.get_rng_state()

    def set_rng_state(self, state, device=None):
        pass


backend_registration._setup_privateuseone_for_python_backend("gpu", backend_module=_Backend())
DEVICE = torch.device("gpu:0")


class DeviceTensor(torch.Tensor):
    """Claims to be on ``DEVICE``, and keeps its values in ``host``."""

    __torch_function__ = torch._C._disabled_torch_function_impl
    is_cuda = True

    def __new__(cls, host):
        layout = {"strides": host.stride(), "storage_offset": host.storage_offset(), "dtype": host.dtype}
        tensor = torch.Tensor._make_wrapper_subclass(cls, host.shape, device=DEVICE, **layout)
        tensor.host = host
        return tensor

    @classmethod
    def __torch_dispatch__(cls, operator, types, args=(), kwargs=None):
        return _run(operator, args, kwargs or {})

    def __repr__(self, **_):
        return f"DeviceTensor({self.host})"

    # torch builds tensors from Python values outside of the dispatcher.
    def __getitem__(self, key):
        return super().__getitem__(_lists_as_tensors(key))

    def __setitem__(self, key, value):
        super().__setitem__(_lists_as_tensors(key), value)

    def new_tensor(self, data, dtype=None, device=None):
        return _host_tensor(data, dtype=dtype or self.dtype).to(device or DEVICE)

    def tolist(self):
        return self.cpu().tolist()


class OnDevice(TorchDispatchMode):
    """Also catches the operators that create a tensor on the device."""

    def __torch_dispatch__(self, operator, types, args=(), kwargs=None):
        return _run(operator, args, kwargs or {})


def _run(operator, args, kwargs):
    tensors = [each for each in pytree.tree_leaves((args, kwargs)) if isinstance(each, torch.Tensor)]
    wrappers = {id(each.host): each for each in tensors if isinstance(each, DeviceTensor)}
    target = kwargs.get("device")
    ends_on_device = bool(wrappers) if target is None else torch.device(target).type == DEVICE.type
    kind = operator.overloadpacket
    if ends_on_device and kwargs.get("generator") is not None:
        raise RuntimeError(f"{operator} got a generator of the CPU for a tensor on the GPU, in {_caller()}")
    if wrappers:
        _check_devices(kind, args, [each for each in tensors if not isinstance(each, DeviceTensor)])
        if kind in _READING or not ends_on_device:
            waits[_caller()] += 1
    args, kwargs = pytree.tree_map_only(DeviceTensor, lambda each: each.host, (args, kwargs))
    on_host = {"device": torch.device("cpu"), "pin_memory": None}
    result = operator(*args, **{name: on_host.get(name, value) for name, value in kwargs.items()})
    if not ends_on_device:
        return result.clone() if id(result) in wrappers else result

    def wrapped(host):  # an operator that works in place returns its argument
        return wrappers[id(host)] if id(host) in wrappers else DeviceTensor(host)

    return pytree.tree_map_only(torch.Tensor, wrapped, result)


def _check_devices(kind, args, on_host):
    """Raise where CUDA does: it takes from the CPU only the source of a copy, indices, and most scalars."""
    if kind in _TRANSFERS or not on_host:
        return
    if kind in _INDEXING and isinstance(args[0], DeviceTensor):
        waits[_caller()] += 1
        on_host = [each for each in on_host if any(each is values for values in args[2:3])]
    if refused := [tuple(each.shape) for each in on_host if each.dim() or kind in _WITHOUT_SCALARS]:
        raise RuntimeError(f"{kind} got tensors on the GPU, and {refused} on the CPU, in {_caller()}")


def _caller():
    for frame in reversed(traceback.extract_stack()):
        path = Path(frame.filename)
        if path.is_relative_to(_ROOT) and "site-packages" not in path.parts and frame.filename != __file__:
            return f"{path.relative_to(_ROOT)}:{frame.lineno}"
    return "torch"


def _lists_as_tensors(key):
    if isinstance(key, tuple):
        return tuple(_host_tensor(each) if isinstance(each, list | tuple) else each for each in key)
    return _host_tensor(key) if isinstance(key, list) else key


def _tensor(data, *, device=None, **options):
    return _host_tensor(data, **options).to(device)


def _submit(pool, function, /, *args, **kwargs):
    def in_thread():  # a dispatch mode belongs to its thread
        with OnDevice():
            return function(*args, **kwargs)

    return _plain_submit(pool, in_thread)


_host_tensor, torch.tensor = torch.tensor, _tensor
_plain_submit, ThreadPoolExecutor.submit = ThreadPoolExecutor.submit, _submit
torch.Tensor.pin_memory = lambda tensor, *_, **__: tensor
torch.__future__.set_overwrite_module_params_on_conversion(True)
_autocast = torch.library.Library("_", "IMPL", "AutocastPrivateUse1")
_autocast.fallback(torch.library.fallthrough_kernel)
precision.computes_bfloat16 = lambda device: False
